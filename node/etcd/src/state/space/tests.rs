use super::*;

const MIB: u64 = 1 << 20;

#[test]
fn merge_is_due_once_growth_exceeds_headroom() {
    let of_100 =
        |used_mib, merged_mib| merge_is_worthwhile(used_mib * MIB, merged_mib * MIB, || 100 * MIB);
    assert!(!of_100(50, 10), "grew by 40, headroom 48");
    assert!(of_100(55, 10), "grew by 45, headroom 43");
    assert!(!of_100(90, 85), "grew by 5, headroom 8");
    assert!(!of_100(7, 0), "too small to reclaim");
}

#[test]
fn merge_is_due_once_the_largest_request_no_longer_fits() {
    let quota = 100 * MIB;
    let full = quota - MAX_REQUEST_BYTES as u64;
    assert!(merge_is_worthwhile(full, full, || quota));
    assert!(!merge_is_worthwhile(full - MIB, full - MIB, || quota));
}

#[test]
fn dead_data_counts_only_if_it_takes_the_space_of_a_merge() {
    let capacity = |mib| mib * MIB + RECLAIM_RESERVE_BYTES;
    let counted =
        |used_mib, mib| counted_until_merge(used_mib * MIB, 60 * MIB, 100 * MIB, capacity(mib));
    assert_eq!(counted(150, 1_000), 60 * MIB);
    assert_eq!(counted(139, 200), 99 * MIB);
    assert_eq!(counted(140, 200), 100 * MIB, "the merge just fits");
    assert_eq!(
        counted(90, 120),
        90 * MIB,
        "the disk is below the quota's needs"
    );
}
