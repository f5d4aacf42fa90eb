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
