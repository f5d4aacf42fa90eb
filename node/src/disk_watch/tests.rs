use super::*;

#[test]
fn reserve_scales_with_the_disk_and_exceeds_one_segment() {
    let segment = standby_store::limits::SEGMENT_BYTES;
    assert_eq!(reserve_bytes(1 << 30), 128 << 20);
    assert_eq!(reserve_bytes(1 << 40), DISK_RESERVE_BYTES);
    assert_eq!(reserve_bytes(DISK_MIN_BYTES), DISK_RESERVE_MIN_BYTES);
    assert!(reserve_bytes(0) > segment + segment / 4);
    assert!(reserve_bytes(0) > APPLY_MIN_FREE_BYTES);
}

#[test]
fn disk_full_is_detected_in_the_error_chain() {
    let full = io::Error::from(io::ErrorKind::StorageFull);
    assert!(is_disk_full(&full));
    let wrapped = LogError::Io {
        operation: "append",
        source: full,
    };
    assert!(is_disk_full(&wrapped));
    assert!(is_disk_full(&LogError::NoSpace { needed_bytes: 1 }));
    assert!(!is_disk_full(&LogError::Poisoned));
}
