use super::*;

fn range(key: &'static str, end: &'static str) -> KeyRange {
    KeyRange::of_request(&Bytes::from(key), &Bytes::from(end)).unwrap()
}

fn matching(index: &RangeIndex<u32>, key: &'static str) -> Vec<u32> {
    let mut found: Vec<_> = index.matching(&Bytes::from(key)).collect();
    found.sort_unstable();
    found
}

#[test]
fn range_end_is_interpreted_as_in_etcd() {
    assert!(matches!(range("a", ""), KeyRange::Key(_)));
    assert!(matches!(range("a", "\0"), KeyRange::From(_)));
    assert_eq!(range("", ""), KeyRange::Key(Bytes::from_static(b"\0")));
    for (key, end) in [("b", "a"), ("a", "a")] {
        assert_eq!(
            KeyRange::of_request(&key.into(), &end.into()),
            Err(EmptyRange)
        );
    }
}

#[test]
fn key_matches_exactly_the_watchers_whose_range_contains_it() {
    let mut index = RangeIndex::default();
    let ranges = [
        ("a", ""),
        ("a", "c"),
        ("b", "d"),
        ("b", "\0"),
        ("", "\0"),
        ("a", "c"),
        ("c", ""),
    ];
    for (id, (key, end)) in (0..).zip(ranges) {
        index.insert(&range(key, end), id);
    }
    assert_eq!(matching(&index, "a"), [0, 1, 4, 5]);
    assert_eq!(matching(&index, "b"), [1, 2, 3, 4, 5]);
    assert_eq!(matching(&index, "c"), [2, 3, 4, 6]);
    assert_eq!(matching(&index, "zz"), [3, 4]);
    index.remove(&range("a", "c"), 1);
    assert_eq!(matching(&index, "a"), [0, 4, 5]);
    for (id, (key, end)) in (0..).zip(ranges) {
        index.remove(&range(key, end), id);
    }
    assert!(index.is_empty());
}
