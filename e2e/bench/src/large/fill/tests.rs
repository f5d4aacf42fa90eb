use std::collections::BTreeSet;

use super::*;

#[test]
fn every_object_is_written_and_half_of_the_versions_are_history() {
    let all = batches(0..1_001, PUTS_PER_TXN).chain(batches(1_001..1_100, 1));
    let versions: Vec<_> = all.flatten().collect();
    assert_eq!(versions.len(), 2_200);
    assert_eq!(BTreeSet::from_iter(versions), (0..1_100).collect());
}
