//! Decides what a full tenant may still write, and how fast.
//!
//! A full tenant may not grow, but it must be able to update its keys. Kubernetes updates an object
//! before it deletes it, and its controllers exit if they cannot renew their leases. Updates leave
//! history, so the tenant gets some *headroom* beyond its quota. Once that is used, it may write one
//! headroom in each retention period, which is as fast as compaction frees it again.

use std::time::Duration;

use crate::state::Stored;

/// The headroom is at most the store's free space divided by this, so that it shrinks before a few
/// hot loops, on several nodes, can fill the store. Half of that space may have gone since it was measured.
const FREE_SPACE_DIVISOR: u64 = 8;
/// A tenant's keys may take this many times the memory that is still free for keys. So no tenant is
/// limited while over a quarter is free, and each leaves a quarter of what it found.
const FREE_MEMORY_FACTOR: u64 = 3;
/// A tenant with less than the keys' memory divided by this has not caused a shortage of it.
const SMALL_HOLDER_DIVISOR: u64 = 64;
/// No version takes more memory for each byte that it counts on disk, even with a short, leased key.
const MEMORY_PER_DISK_BYTE_MAX: u64 = 16;
/// What an update may add to a value at first: enough for the status of a terminating namespace or pod.
const GROWTH_MAX_BYTES: u64 = 4 << 10;
/// That lasts for this many headrooms. Kubernetes updates a pod about twice before it deletes it.
const CLEAN_UP_HEADROOMS: u64 = 3;
/// What an update may add later: enough for a deletion timestamp, or the name of a new leader.
const GROWTH_MIN_BYTES: u64 = 128;
/// Nothing may grow once a tenant exceeds its quota by this many times the store's free space. Even
/// with the largest quota, that is before the store begins to compact everyone's history early.
const FREE_SPACE_FACTOR: u64 = 2;

/// What a tenant holds, and what the store has left.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standing {
    pub stored: Stored,
    /// The history in `stored` that may have been written before the quota was set.
    pub inherited_bytes: u64,
    pub quota_bytes: u64,
    pub free_disk_bytes: u64,
    pub used_memory_bytes: u64,
    pub free_memory_bytes: u64,
}

impl Standing {
    pub fn is_full(&self) -> bool {
        self.counted_bytes() >= self.quota_bytes || self.lacks_memory()
    }

    /// Inherited history is excused only as far as the store can afford it, because a hot loop also
    /// inherits its own at every restart.
    fn counted_bytes(&self) -> u64 {
        let excused_bytes = self.inherited_bytes.min(self.free_disk_bytes);
        self.stored
            .disk_bytes
            .unsigned_abs()
            .saturating_sub(excused_bytes)
    }

    /// Whether memory for keys is short, and this tenant holds much of it.
    pub fn lacks_memory(&self) -> bool {
        // Memory beyond this is that of tombstones. Those of the newest revision outlast every
        // compaction until the next write, so they must not prevent it.
        let versions_bytes = self.stored.disk_bytes.unsigned_abs() * MEMORY_PER_DISK_BYTE_MAX;
        let held_bytes = self.stored.memory_bytes.unsigned_abs().min(versions_bytes);
        held_bytes / FREE_MEMORY_FACTOR > self.free_memory_bytes
            && held_bytes > self.used_memory_bytes / SMALL_HOLDER_DIVISOR
    }

    /// The usage to report. A tenant that lacks memory shows as full, so that the alert names it.
    pub fn used_bytes(&self) -> u64 {
        let disk_bytes = self.stored.disk_bytes.unsigned_abs();
        if self.lacks_memory() {
            disk_bytes.max(self.quota_bytes)
        } else {
            disk_bytes
        }
    }

    /// A second quota lets a tenant update every object once without waiting.
    fn headroom_bytes(&self) -> u64 {
        (self.free_disk_bytes / FREE_SPACE_DIVISOR).clamp(1, self.quota_bytes)
    }

    fn excess_bytes(&self) -> u64 {
        self.counted_bytes().saturating_sub(self.quota_bytes)
    }

    /// What an update of a full tenant may add to a value. Compaction does not take that back, so it
    /// shrinks after a clean-up's worth of updates, and ends before the store is full.
    pub fn growth_max_bytes(&self) -> u64 {
        match self.excess_bytes() {
            excess if excess / FREE_SPACE_FACTOR > self.free_disk_bytes => 0,
            excess if excess / CLEAN_UP_HEADROOMS >= self.headroom_bytes() => GROWTH_MIN_BYTES,
            _ => GROWTH_MAX_BYTES,
        }
    }

    /// How long the tenant must pause after an update of `bytes`; `None` if it is not slowed.
    pub fn pause_after(&self, bytes: u64, retention: Duration) -> Option<Duration> {
        let mut allowed_bytes = self.headroom_bytes();
        if self.lacks_memory() {
            // An update takes at most half of its cost in memory, so this fills a quarter of what is free.
            allowed_bytes = (self.free_memory_bytes / 2).clamp(1, allowed_bytes);
        } else if self.excess_bytes() < allowed_bytes {
            return None;
        }
        let micros = retention.as_micros() * u128::from(bytes) / u128::from(allowed_bytes);
        Some(Duration::from_micros(micros.try_into().unwrap_or(u64::MAX)).min(retention))
    }
}
