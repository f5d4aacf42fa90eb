use proptest::prelude::*;

use super::*;

fn set(ranges: &[(&'static str, &'static str)]) -> KeySet {
    let ranges: Vec<(Bytes, Bytes)> = ranges.iter().map(|&(a, b)| (a.into(), b.into())).collect();
    KeySet::of(ranges.iter().map(|(key, end)| (key, end)))
}

#[test]
fn one_key_does_not_cover_the_range_that_starts_at_it() {
    let keys = set(&[("a", "")]);
    assert!(keys.covers(b"a", b"") && keys.covers(b"a", b"a\0"));
    assert!(!keys.covers(b"a", b"\0") && !keys.covers(b"a", b"b") && !keys.covers(b"a\0", b""));
}

#[test]
fn adjacent_ranges_join_and_gaps_stay() {
    let keys = set(&[("c", "e"), ("a", "c"), ("b", "bb"), ("f", "\0"), ("", "\0")]);
    assert!(keys.covers(b"a", b"e") && keys.covers(b"g", b"\0") && keys.spans(b"a", b"d"));
    assert!(!keys.covers(b"a", b"g") && !keys.covers(b"e", b"") && !keys.spans(b"a", b"e"));
    assert!(!keys.covers(b"\0", b"\0"));
}

fn selects((key, end): &(Bytes, Bytes), candidate: &[u8]) -> bool {
    match &end[..] {
        [] => key[..] == *candidate,
        [0] => key[..] <= *candidate,
        end => key[..] <= *candidate && candidate < end,
    }
}

fn range() -> impl Strategy<Value = (Bytes, Bytes)> {
    let key = |length| prop::collection::vec(0..3_u8, length).prop_map(Bytes::from);
    (key(1..3_usize), key(0..3_usize)).prop_filter("valid", |(key, end)| is_valid(key, end))
}

proptest! {
    #[test]
    fn a_range_is_covered_exactly_if_all_its_keys_are(
        permitted in prop::collection::vec(range(), 0..6),
        per_role in 1..6_usize,
        asked in range(),
    ) {
        let of = |ranges: &[(Bytes, Bytes)]| KeySet::of(ranges.iter().map(|(key, end)| (key, end)));
        let roles: Vec<_> = permitted.chunks(per_role).map(of).collect();
        let keys = KeySet::union(roles.iter());
        prop_assert!(keys.bounds().eq(of(&permitted).bounds()));
        // Longer and larger than any bound, so that every gap holds one of these.
        let all = (0..64_u8).map(|n| [n / 16, n / 4 % 4, n % 4]);
        let mut all = all.flat_map(|key| (1..=3).map(move |length| key[..length].to_vec()));
        let expected = all.all(|key| {
            !selects(&asked, &key) || permitted.iter().any(|range| selects(range, &key))
        });
        prop_assert_eq!(keys.covers(&asked.0, &asked.1), expected);
    }
}
