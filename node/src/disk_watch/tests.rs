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

#[test]
fn a_failed_state_restarts_only_if_a_start_has_space() {
    let space = |free_mib: u64, free_inodes| DiskSpace {
        total_bytes: 1 << 30,
        free_bytes: free_mib << 20,
        inodes: standby_store::disk::Inodes {
            total: 1_000,
            free: free_inodes,
        },
    };
    let pause = Some(Duration::from_millis(crate::limits::DISK_RESTART_PAUSE_MS));
    let delay = restart::delay;
    assert_eq!(delay(&space(200, 500), 0, true), Some(Duration::ZERO));
    assert_eq!(delay(&space(0, 500), 10 << 20, true), None);
    assert_eq!(delay(&space(200, 0), 0, true), None);
    // Enough to apply deletions, or the failed merge itself holds the space.
    assert_eq!(delay(&space(50, 500), 0, true), pause);
    assert_eq!(delay(&space(0, 500), 200 << 20, true), pause);
    // A separate blob directory is full.
    assert_eq!(delay(&space(200, 500), 0, false), pause);
}
