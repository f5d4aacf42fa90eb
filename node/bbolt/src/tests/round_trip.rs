use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;
use crate::meta::META_PAGES;
use crate::page::{self, Header, Target};

fn key() -> impl Strategy<Value = Bytes> {
    let padding = prop_oneof![8 => Just(0), 1 => 0..3_000_usize];
    (vec(any::<u8>(), 1..4), padding).prop_map(|(mut key, padding)| {
        key.resize(key.len() + padding, 0);
        Bytes::from(key)
    })
}

fn value() -> impl Strategy<Value = Bytes> {
    let size = prop_oneof![8 => 0..200_usize, 1 => 0..3 * PAGE];
    (any::<u8>(), size).prop_map(|(byte, size)| Bytes::from(vec![byte; size]))
}

/// Checks what bbolt relies on: each page but the root has one reference, and a branch has at
/// least two children, named by their first keys.
fn assert_well_formed(file: &[u8]) {
    let mut first_keys = BTreeMap::new();
    let mut id = META_PAGES;
    let mut rest = Bytes::copy_from_slice(&file[2 * PAGE..]);
    while let Some(header) = Header::decode(&rest) {
        let page = rest.split_to((1 + header.overflow as usize) * PAGE);
        let elements = page::decode(id, &page).unwrap();
        for element in &elements {
            match &element.target {
                Target::Child(child) => {
                    assert!(elements.len() >= 2, "page {id} has one child");
                    assert_eq!(first_keys.remove(child), Some(Some(element.key.clone())));
                }
                Target::Bucket(value) => {
                    let root = u64::from_le_bytes(value[..8].try_into().unwrap());
                    assert!(first_keys.remove(&root).is_some());
                }
                Target::Value(_) => {}
            }
        }
        first_keys.insert(id, elements.first().map(|element| element.key.clone()));
        id += 1 + u64::from(header.overflow);
    }
    assert_eq!(first_keys.len(), 1, "only the root has no reference");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn written_buckets_are_read_back(
        buckets in btree_map(key(), btree_map(key(), value(), 0..120), 0..6),
    ) {
        let file = file(&buckets);
        assert_well_formed(&file);
        for (name, pairs) in buckets {
            prop_assert_eq!(read(file.clone(), &name).unwrap(), Some(pairs));
        }
        prop_assert_eq!(read(file, b"missing").unwrap(), None);
    }
}

#[test]
fn deep_trees_of_every_size_are_well_formed() {
    for count in 0..100 {
        let buckets = numbered(count, 1_500, 0);
        let file = file(&buckets);
        assert_well_formed(&file);
        let found = read(file, b"key").unwrap();
        assert_eq!(found.as_ref(), buckets.values().next());
    }
}

#[test]
fn pages_are_filled() {
    let file = file(&numbered(5_000, 17, 100));
    let payload = 5_000 * (16 + 17 + 100);
    assert!(file.len() < payload * 11 / 10, "{}", file.len());
}

#[test]
fn keys_out_of_order_are_refused() {
    let mut writer = Writer::measuring();
    assert!(writer.put("a".into(), Bytes::new()).is_err());
    writer.bucket(b"key").unwrap();
    assert!(writer.put(Bytes::new(), Bytes::new()).is_err());
    writer.put("b".into(), Bytes::new()).unwrap();
    for key in ["a", "b"] {
        assert!(writer.put(key.into(), Bytes::new()).is_err());
    }
    writer.bucket(b"auth").unwrap();
    assert!(writer.finish().is_err());
}

#[test]
fn a_second_pass_with_other_pairs_fails() {
    let layout = fill(Writer::measuring(), &numbered(100, 17, 100));
    let error = Writer::new(Vec::new(), layout).unwrap().finish();
    assert!(error.unwrap_err().to_string().contains("differ"));
}
