use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::meta::Meta;
use crate::page::{self, Element, Target};

fn problem(file: Vec<u8>) -> String {
    read(file, b"key").unwrap_err().to_string()
}

fn element(key: &'static str, target: Target) -> Element {
    let key = key.into();
    Element { key, target }
}

fn encoded(id: u64, page_bytes: u32, elements: &[Element]) -> Vec<u8> {
    let mut page = Vec::new();
    page::encode(id, page_bytes as usize, elements, &mut page).unwrap();
    page
}

/// A file whose bucket `key` is described by `bucket`, with `pages` from ID 3 on.
fn crafted(page_bytes: u32, bucket: Vec<u8>, pages: &[Vec<Element>]) -> Vec<u8> {
    let meta = Meta {
        page_bytes,
        root: 2,
        pages: 3 + pages.len() as u64,
        transaction: 0,
    };
    let root = [element("key", Target::Bucket(bucket.into()))];
    let mut file = [meta.encode(0), meta.encode(1)].concat();
    file.extend(encoded(2, page_bytes, &root));
    for (id, elements) in (3..).zip(pages) {
        file.extend(encoded(id, page_bytes, elements));
    }
    file
}

fn rooted(pages: &[Vec<Element>]) -> Vec<u8> {
    crafted(4096, [3_u64.to_le_bytes(), [0; 8]].concat(), pages)
}

#[test]
fn an_inline_bucket_is_read_at_any_page_size() {
    let page = encoded(0, 1, &[element("a", Target::Value("1".into()))]);
    for page_bytes in [4096, 16_384, 65_536] {
        let mut file = crafted(page_bytes, [&[0; 16], &page[..]].concat(), &[]);
        // The size must then be found from the second meta page.
        file[..PAGE].fill(0);
        let expected = Bucket::from([("a".into(), "1".into())]);
        assert_eq!(read(file, b"key").unwrap(), Some(expected));
    }
}

#[test]
fn the_valid_meta_page_of_the_later_transaction_is_used() {
    let mut file = file(&numbered(3, 8, 8));
    let good = Meta::read(&file).unwrap();
    for (at, transaction, is_used) in [(0, 0, false), (0, 2, true), (1, 3, true)] {
        let mut file = file.clone();
        let other = Meta {
            root: 99,
            transaction,
            ..good
        };
        file[at * PAGE..][..PAGE].copy_from_slice(&other.encode(at as u64));
        assert_eq!(read(file, b"key").is_err(), is_used);
    }
    file[PAGE + 40] ^= 1;
    assert!(read(file.clone(), b"key").is_ok());
    file[40] ^= 1;
    assert!(problem(file).contains("page 0 has a wrong checksum"));
}

#[test]
fn other_and_truncated_files_are_named() {
    for other in [Vec::new(), b"FS30".repeat(5_000)] {
        assert!(problem(other).contains("not a bbolt database"));
    }
    let mut file = file(&numbered(100, 8, 100));
    file.truncate(3 * PAGE);
    assert!(problem(file).contains("truncated: it has 12288 bytes"));
}

#[test]
fn the_checksum_detects_a_flipped_bit() {
    let bare = file(&numbered(3_000, 8, 100));
    assert!(!Database::open(bare.clone()).unwrap().has_checksum());
    let mut file = with_checksum(bare);
    let database = Database::open(file.clone()).unwrap();
    assert!(database.has_checksum());
    database.verify_checksum().unwrap();
    file[70 * PAGE] ^= 1;
    let verified = Database::open(file).unwrap().verify_checksum();
    assert!(matches!(verified, Err(Error::Checksum)));
}

#[test]
fn cycles_and_shared_pages_end_the_walk() {
    let to = |id| vec![element("a", Target::Child(id)); 2];
    assert!(problem(rooted(&[to(3)])).contains("repeats pages"));
    // Without a budget, this tree of empty leaves would take 2^30 steps.
    let mut shared: Vec<_> = (4..34).map(to).collect();
    shared.push(Vec::new());
    assert!(problem(rooted(&shared)).contains("repeats pages"));
    let deep: Vec<_> = (4..50).map(to).collect();
    assert!(problem(rooted(&deep)).contains("nested too deeply"));
    assert!(problem(rooted(&[to(4)])).contains("page 4 is referenced, but outside"));
}

#[test]
fn malformed_leaves_are_named() {
    let pair = |key| element(key, Target::Value(vec![0; 1_500].into()));
    let file = rooted(&[vec![pair("b"), pair("a")]]);
    assert!(problem(file).contains("page 3 has a misplaced"));
    let nested = element("a", Target::Bucket(vec![0; 16].into()));
    assert!(problem(rooted(&[vec![nested]])).contains("nested bucket"));
    let changed = |at: usize, number: u32| {
        let mut file = rooted(&[vec![pair("a"), pair("b")]]);
        file[3 * PAGE + at..][..4].copy_from_slice(&number.to_le_bytes());
        problem(file)
    };
    assert!(changed(0, 7).contains("ID of another page"));
    assert!(changed(8, 16).contains("neither a branch nor a leaf"));
    assert!(changed(12, u32::MAX).contains("too large"));
    // The first value ends beyond the page, or overlaps the second.
    assert!(changed(28, u32::MAX).contains("do not fit"));
    assert!(changed(28, 3_000).contains("do not fit"));
}

proptest! {
    #[test]
    fn a_mutated_file_yields_sorted_pairs_or_an_error(
        // Headers and elements are at the start of a page.
        changes in vec((0..24_usize, 0..96_usize, prop_oneof![0..24_u8, any::<u8>()]), 1..6),
    ) {
        let mut file = file(&numbered(24, 1_200, 300));
        let size = file.len();
        for (page, at, byte) in changes {
            file[(page * PAGE + at) % size] = byte;
        }
        let pairs = Database::open(file).and_then(|database| database.bucket(b"key"));
        let pairs: Vec<_> = pairs.into_iter().flatten().flatten().flatten().collect();
        prop_assert!(pairs.is_sorted_by(|a, b| a.0 < b.0));
        let bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        prop_assert!(bytes <= size);
    }
}
