//! Checks that a command must pass before it is queued for the log.

use std::sync::atomic::Ordering;

use standby_interface::{ReplicationError, ReserveUse};

use super::Shared;
use crate::disk_watch::{refresh_free_space, reserve_bytes};
use crate::limits::DISK_FLOOR_BYTES;

/// Rejects an oversized command early, because the log rejecting it would be fatal.
pub(super) fn check_entry_size(
    shared: &Shared,
    given_bytes: usize,
) -> Result<(), ReplicationError> {
    let most_bytes = shared.setup.payload_max_bytes;
    if given_bytes > most_bytes {
        return Err(ReplicationError::TooLarge {
            given_bytes,
            most_bytes,
        });
    }
    Ok(())
}

/// Fails if the disk is full, or if writing `planned_bytes` would use the reserve.
pub(super) fn check_disk_space(
    shared: &Shared,
    planned_bytes: Option<u64>,
) -> Result<(), ReplicationError> {
    let free_bytes = shared.disk.free_bytes.load(Ordering::Relaxed);
    let needed_bytes = reserve_bytes(shared.disk.total_bytes.load(Ordering::Relaxed));
    let too_large = |bytes| free_bytes.saturating_sub(bytes) < needed_bytes;
    if shared.disk.is_full.load(Ordering::Relaxed) || planned_bytes.is_some_and(too_large) {
        return Err(ReplicationError::DiskFull {
            free_bytes,
            needed_bytes,
        });
    }
    Ok(())
}

/// Like [`check_disk_space`], for a write that may use a part of the reserve.
pub(super) fn check_reserve(
    shared: &Shared,
    planned_bytes: u64,
    reserve: ReserveUse,
) -> Result<(), ReplicationError> {
    let Err(ReplicationError::DiskFull { needed_bytes, .. }) =
        check_disk_space(shared, Some(planned_bytes))
    else {
        return Ok(());
    };
    // A pack may have freed space since the last poll, and its ration is a part of what is free now.
    refresh_free_space(shared);
    let free_bytes = shared.disk.free_bytes.load(Ordering::Relaxed);
    let needed_bytes = match reserve {
        ReserveUse::None => needed_bytes,
        ReserveUse::HalfOf(bytes) => bytes
            .clamp(DISK_FLOOR_BYTES, needed_bytes)
            .midpoint(DISK_FLOOR_BYTES),
        ReserveUse::All => DISK_FLOOR_BYTES,
    };
    if free_bytes.saturating_sub(planned_bytes) < needed_bytes
        || shared.log.awaits_space.load(Ordering::Relaxed)
        || shared.disk.inodes.lock().are_exhausted()
    {
        return Err(ReplicationError::DiskFull {
            free_bytes,
            needed_bytes,
        });
    }
    Ok(())
}
