//! The state's size, and the rules for what counts toward the quota and when a merge is due.
//!
//! The quota counts the retained data. With segments, the engine knows that size, and reclaims the
//! space of compacted data by itself.
//!
//! With tables, reclaiming takes a merge of all live data. That is expensive, and some clients compact
//! every few minutes. So a compaction triggers a merge only when the growth since the last one
//! exceeds what the files have left below the quota. The merge needs free space for its output, so
//! compacted data does count once it would take that space.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::limits::{MAX_REQUEST_BYTES, RECLAIM_MIN_BYTES, RECLAIM_RESERVE_BYTES};

/// The state's size at the last refresh, and its limits; all in bytes.
#[derive(Debug)]
pub(crate) struct Space {
    /// The size of the files.
    pub(super) used: AtomicU64,
    /// The size of the data that no compaction has deleted.
    pub(super) retained: AtomicU64,
    /// What counts toward the quota.
    pub(super) counted: AtomicU64,
    /// The value of `used` when the state last held no dead data.
    pub(super) merged: AtomicU64,
    /// The value of `retained` when a compaction last finished.
    pub(super) swept: AtomicU64,
    /// The size of the files plus the free disk space. It is not refreshed during a merge, whose output
    /// takes space only temporarily.
    pub(super) capacity: AtomicU64,
    /// The limit for `counted`.
    pub(super) quota: AtomicU64,
    /// Serializes refreshes, so that an old reading cannot overwrite a newer one.
    pub(super) refreshing: Mutex<()>,
    /// Held during each merge or conversion.
    pub(super) merging: Mutex<()>,
    /// Number of running or queued merge threads.
    pub(super) threads: AtomicUsize,
}

impl Space {
    pub const fn new() -> Self {
        Self {
            used: AtomicU64::new(0),
            retained: AtomicU64::new(0),
            counted: AtomicU64::new(0),
            merged: AtomicU64::new(0),
            swept: AtomicU64::new(0),
            capacity: AtomicU64::new(0),
            quota: AtomicU64::new(u64::MAX),
            refreshing: Mutex::new(()),
            merging: Mutex::new(()),
            threads: AtomicUsize::new(0),
        }
    }

    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub fn retained(&self) -> u64 {
        self.retained.load(Ordering::Relaxed)
    }

    pub fn counted(&self) -> u64 {
        self.counted.load(Ordering::Relaxed)
    }

    /// What is left of the quota.
    pub fn headroom(&self) -> u64 {
        let quota = self.quota.load(Ordering::Relaxed);
        quota.saturating_sub(self.counted())
    }
}

/// The size that counts toward `quota` with tables, where dead data stays until a merge.
///
/// The result reaches the quota when the `retained` data does. It also reaches it when files of `used`
/// bytes leave just enough of the disk's `capacity` for the output of a merge.
pub(super) fn counted_until_merge(used: u64, retained: u64, quota: u64, capacity: u64) -> u64 {
    let used_max = capacity.saturating_sub(retained + RECLAIM_RESERVE_BYTES);
    retained.max(used.saturating_sub(used_max.saturating_sub(quota)))
}

/// Whether the growth from `merged` to `used` exceeds the headroom left below `capacity`. The
/// headroom excludes one maximum-size request, which would be rejected if it did not fit.
pub(super) fn merge_is_worthwhile(used: u64, merged: u64, capacity: impl FnOnce() -> u64) -> bool {
    let growth = used.saturating_sub(merged);
    used >= RECLAIM_MIN_BYTES
        && growth >= capacity().saturating_sub(used + MAX_REQUEST_BYTES as u64)
}

#[cfg(test)]
mod tests;
