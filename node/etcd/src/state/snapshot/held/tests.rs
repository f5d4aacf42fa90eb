use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn revisions_survive_encoding(revs in prop::collection::btree_set((1_i64..20, 0_u32..5), 0..60)) {
        let revs: Vec<Rev> = revs.into_iter().map(|(main, sub)| Rev { main, sub }).collect();
        prop_assert_eq!(decode(&encode(&revs)), Some(revs));
    }
}

#[test]
fn consecutive_revisions_take_one_step() {
    let revs: Vec<Rev> = (2..10_000).map(|main| Rev { main, sub: 0 }).collect();
    assert_eq!(encode(&revs), [2, 0, 1, 1, 0, 9_997]);
}

#[test]
fn malformed_lists_are_rejected() {
    let lists: [&[u64]; 5] = [
        &[1, 0],
        &[0, 0, 1],
        &[1, 0, u64::MAX],
        &[u64::MAX, 0, 1],
        &[1, u64::MAX, 1],
    ];
    for steps in lists {
        assert_eq!(decode(steps), None, "{steps:?}");
    }
}
