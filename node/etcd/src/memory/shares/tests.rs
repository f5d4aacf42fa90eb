use super::*;

#[test]
fn the_needed_limit_is_the_smallest_that_fits() {
    assert_eq!(EtcdShares::limit_for((32 << 20) - 1), 0);
    for keys_bytes in [32 << 20, 45_000_000, 128 << 20, 7 << 30] {
        let limit = EtcdShares::limit_for(keys_bytes);
        assert!(EtcdShares::of(limit).keys_bytes > keys_bytes);
        assert!(EtcdShares::of(limit - (1 << 20)).keys_bytes <= keys_bytes);
    }
}
