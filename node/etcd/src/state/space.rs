//! Tracks the state's size, and reclaims the space that compactions free.
//!
//! The quota counts the retained data. An engine that knows that size also reclaims space by itself.
//!
//! Any other engine needs a merge of all live data, which is expensive, and some clients compact
//! every few minutes. So a compaction triggers a merge only when the growth since the last one
//! exceeds what the files have left below the quota. The merge needs free space for its output, so
//! compacted data does count once it would take that space.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;
use standby_store::engine::{EngineError, Reclaimed};

use super::core::Shared;
use super::sizes::Sizes;
use crate::limits::{
    MAX_REQUEST_BYTES, QUOTA_LEASE_BYTES, RECLAIM_MIN_BYTES, RECLAIM_RESERVE_BYTES, RECLAIMS_MAX,
};

/// The state's size at the last refresh, and its limits; all in bytes.
#[derive(Debug)]
pub(crate) struct Space {
    /// The size of the files.
    used: AtomicU64,
    /// The size of the data that no compaction has deleted.
    retained: AtomicU64,
    /// What counts toward the quota.
    counted: AtomicU64,
    /// The value of `used` when the state last held no dead data.
    merged: AtomicU64,
    /// The value of `retained` when a compaction last finished.
    swept: AtomicU64,
    /// The disk space that the state has and can get, without the output of a running merge.
    capacity: AtomicU64,
    /// The maximum size.
    quota: AtomicU64,
    /// Serializes refreshes, so that an old reading cannot overwrite a newer one.
    refreshing: Mutex<()>,
    merging: Mutex<()>,
    /// Number of running or queued merge threads.
    threads: AtomicUsize,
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

/// The size that counts toward `quota` if dead data stays until a merge. It reaches the quota with
/// the `retained` data, or when files of `used` bytes leave just enough of `capacity` for the merge.
fn counted_until_merge(used: u64, retained: u64, quota: u64, capacity: u64) -> u64 {
    let used_max = capacity.saturating_sub(retained + RECLAIM_RESERVE_BYTES);
    retained.max(used.saturating_sub(used_max.saturating_sub(quota)))
}

/// Whether the growth from `merged` to `used` exceeds the headroom left below `capacity`. The
/// headroom excludes one maximum-size request, which would be rejected if it did not fit.
fn merge_is_worthwhile(used: u64, merged: u64, capacity: impl FnOnce() -> u64) -> bool {
    let growth = used.saturating_sub(merged);
    used >= RECLAIM_MIN_BYTES
        && growth >= capacity().saturating_sub(used + MAX_REQUEST_BYTES as u64)
}

impl Shared {
    pub fn refresh_size(&self) {
        let space = &self.space;
        let _latest = space.refreshing.lock();
        let used = self.engine.disk_bytes();
        let known = self.engine.retained_bytes();
        let retained = {
            let core = self.core.read();
            let records = known.or_else(|| core.sizes.as_ref().map(Sizes::bytes));
            let leases = core.leases.count() as u64 * QUOTA_LEASE_BYTES;
            used.min(records.unwrap_or(used) + leases)
        };
        let mut counted = retained;
        if known.is_none() {
            if !space.merging.is_locked() {
                let capacity = used.saturating_add(self.engine.free_bytes());
                space.capacity.store(capacity, Ordering::Relaxed);
            }
            let quota = space.quota.load(Ordering::Relaxed);
            let capacity = space.capacity.load(Ordering::Relaxed);
            counted = counted_until_merge(used, retained, quota, capacity);
        }
        space.used.store(used, Ordering::Relaxed);
        space.retained.store(retained, Ordering::Relaxed);
        space.counted.store(counted, Ordering::Relaxed);
    }

    /// Refreshes the size and records it as free of dead data.
    fn record_merged_size(&self) {
        self.refresh_size();
        let used = self.space.used();
        self.space.merged.store(used, Ordering::Relaxed);
    }

    /// Records that a compaction's deletions are done, and starts a merge if it is worthwhile.
    pub fn record_sweep(self: &Arc<Self>) {
        self.pins.record_sweep();
        self.reclaim_if_due();
        let retained = self.space.retained();
        self.space.swept.store(retained, Ordering::Relaxed);
    }

    /// Records that a restore has replaced the state. Any part of a `resumed` one may be dead data.
    pub fn record_restore(self: &Arc<Self>, resumed: bool) {
        self.space.swept.store(0, Ordering::Relaxed);
        if resumed {
            self.space.merged.store(0, Ordering::Relaxed);
            self.reclaim_if_due();
        } else {
            self.record_merged_size();
        }
    }

    /// Sets the quota. Also starts a merge that a previous process exited before finishing.
    pub fn set_quota(self: &Arc<Self>, quota: u64) {
        self.space.quota.store(quota, Ordering::Relaxed);
        self.refresh_size();
        if self.space.used() + MAX_REQUEST_BYTES as u64 >= quota {
            self.reclaim_if_due();
        }
    }

    /// Refreshes the size, and starts a merge if it is worthwhile.
    pub fn reclaim_if_due(self: &Arc<Self>) {
        if self.is_due() {
            // If the queue is full, a queued merge will do the work.
            let merge = |it: &Self| {
                if it.is_due() {
                    it.merge()
                } else {
                    Ok(Reclaimed::Done)
                }
            };
            let _ = self.rewrite(merge, |_| {});
        }
    }

    /// Whether a compaction has deletions to do now. They wait for listings and for a backlogged
    /// engine if they can.
    pub fn can_sweep(&self) -> bool {
        let Some(revision) = self.pending_sweep() else {
            return false;
        };
        self.memory.needs_sweep()
            || !(self.engine.is_backlogged() || self.is_pinned_below(revision))
    }

    /// The revision of the compaction whose deletions are unfinished.
    pub fn pending_sweep(&self) -> Option<i64> {
        self.core.read().sweep.as_ref().map(|sweep| sweep.revision)
    }

    /// Whether listings need versions that the compaction at `revision` deletes, and there is room
    /// to keep them.
    pub fn is_pinned_below(&self, revision: i64) -> bool {
        self.pins.delays_sweep(revision, Instant::now())
            && !(self.needs_compaction() || self.memory.needs_compaction() || self.memory.is_full())
    }

    /// Whether at most an eighth of the quota is left and a compaction is likely to free space.
    pub fn needs_compaction(&self) -> bool {
        let quota = self.space.quota.load(Ordering::Relaxed);
        let swept = self.space.swept.load(Ordering::Relaxed);
        self.space.counted() >= quota - quota / 8
            && self.space.retained() >= swept.saturating_add(quota / 16)
    }

    fn is_due(&self) -> bool {
        self.refresh_size();
        let merged = self.space.merged.load(Ordering::Relaxed);
        let quota = self.space.quota.load(Ordering::Relaxed);
        let capacity = || quota.min(self.space.used().saturating_add(self.engine.free_bytes()));
        let used = self.space.used();
        self.engine.retained_bytes().is_none() && merge_is_worthwhile(used, merged, capacity)
    }

    /// Runs `work` after any merge or conversion.
    pub fn exclusively<T>(&self, work: impl FnOnce(&Self) -> T) -> T {
        let _exclusive = self.space.merging.lock();
        work(self)
    }

    /// Queues a merge or a conversion on its own thread. Returns whether `on_done` will be called,
    /// which it is not if the queue is full.
    pub fn rewrite(
        self: &Arc<Self>,
        rewrite: impl FnOnce(&Self) -> Result<Reclaimed, EngineError> + Send + 'static,
        on_done: impl FnOnce(Result<Reclaimed, EngineError>) + Send + 'static,
    ) -> bool {
        let threads = &self.space.threads;
        if threads.fetch_add(1, Ordering::Relaxed) >= RECLAIMS_MAX {
            threads.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        let shared = Arc::clone(self);
        let work = move || {
            let outcome = shared.exclusively(rewrite);
            shared.space.threads.fetch_sub(1, Ordering::Relaxed);
            on_done(outcome);
        };
        let started = thread::Builder::new().name("reclaim".into()).spawn(work);
        if let Err(error) = &started {
            threads.fetch_sub(1, Ordering::Relaxed);
            tracing::warn!(%error, "cannot spawn a thread to reclaim disk space");
        }
        started.is_ok()
    }

    pub fn merge(&self) -> Result<Reclaimed, EngineError> {
        let before_bytes = self.space.used();
        let outcome = self.engine.reclaim();
        match &outcome {
            Ok(Reclaimed::Done) => {
                self.record_merged_size();
                let after_bytes = self.space.used();
                tracing::info!(before_bytes, after_bytes, "reclaimed disk space");
            }
            Ok(Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            }) => tracing::warn!(
                needed_bytes,
                free_bytes,
                "not enough free disk space to reclaim compacted data"
            ),
            Err(error) => tracing::warn!(%error, "cannot reclaim disk space"),
        }
        outcome
    }
}

#[cfg(test)]
mod tests;
