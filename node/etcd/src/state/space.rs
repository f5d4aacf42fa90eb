//! Tracks the state's disk usage and reclaims the space freed by compactions.
//!
//! Reclaiming merges all live data, which is expensive, and some clients compact every few minutes.
//! So a compaction triggers a merge only when the growth since the last merge exceeds the remaining
//! headroom. Merges are rare far from the quota and more frequent near it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;
use standby_store::engine::{EngineError, Reclaimed};

use super::core::Shared;
use crate::limits::{MAX_REQUEST_BYTES, RECLAIM_MIN_BYTES, RECLAIMS_MAX};

/// Disk usage; all sizes are in bytes.
#[derive(Debug)]
pub(crate) struct Space {
    /// The state's size at the last refresh.
    used: AtomicU64,
    /// The state's size when it last held no dead data.
    merged: AtomicU64,
    /// The maximum size.
    quota: AtomicU64,
    /// Serializes refreshes, so that an old reading cannot overwrite a newer one.
    refreshing: Mutex<()>,
    merging: Mutex<()>,
    /// Number of running or queued merge threads.
    threads: AtomicUsize,
}

impl Space {
    pub const fn new(used: u64) -> Self {
        Self {
            used: AtomicU64::new(used),
            merged: AtomicU64::new(0),
            quota: AtomicU64::new(u64::MAX),
            refreshing: Mutex::new(()),
            merging: Mutex::new(()),
            threads: AtomicUsize::new(0),
        }
    }

    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// What is left of the quota.
    pub fn headroom(&self) -> u64 {
        let quota = self.quota.load(Ordering::Relaxed);
        quota.saturating_sub(self.used())
    }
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
        let _latest = self.space.refreshing.lock();
        let used = self.engine.disk_bytes();
        self.space.used.store(used, Ordering::Relaxed);
    }

    /// Refreshes the size and records it as free of dead data.
    pub fn record_merged_size(&self) {
        self.refresh_size();
        let used = self.space.used();
        self.space.merged.store(used, Ordering::Relaxed);
    }

    /// Records that any part of the state may be dead data, and starts a merge if it is worthwhile.
    pub fn forget_merged_size(self: &Arc<Self>) {
        self.space.merged.store(0, Ordering::Relaxed);
        self.reclaim_if_due();
    }

    /// Sets the quota. Also starts a merge that a previous process exited before finishing.
    pub fn set_quota(self: &Arc<Self>, quota: u64) {
        self.space.quota.store(quota, Ordering::Relaxed);
        if self.space.used() + MAX_REQUEST_BYTES as u64 >= quota {
            self.reclaim_if_due();
        }
    }

    /// Starts a merge if it is worthwhile. Call it when a compaction's deletions are done.
    pub fn reclaim_if_due(self: &Arc<Self>) {
        if self.is_due() {
            // If the queue is full, a queued merge will do the work.
            let _ = self.reclaim(Self::is_due, |_| {});
        }
    }

    /// Whether a compaction has deletions to do now. They wait for a backlogged engine if they can.
    pub fn can_sweep(&self) -> bool {
        let is_pending = self.core.read().sweep.is_some();
        is_pending && (self.memory.needs_sweep() || !self.engine.is_backlogged())
    }

    /// Whether at most an eighth of the quota is left and a compaction is likely to free space.
    pub fn needs_compaction(&self) -> bool {
        let quota = self.space.quota.load(Ordering::Relaxed);
        let merged = self.space.merged.load(Ordering::Relaxed);
        let used = self.space.used();
        used >= quota - quota / 8 && used >= merged.saturating_add(quota / 16)
    }

    fn is_due(&self) -> bool {
        self.refresh_size();
        let merged = self.space.merged.load(Ordering::Relaxed);
        let quota = self.space.quota.load(Ordering::Relaxed);
        let capacity = || quota.min(self.space.used().saturating_add(self.engine.free_bytes()));
        merge_is_worthwhile(self.space.used(), merged, capacity)
    }

    /// Queues a merge on its own thread. It runs after earlier ones, if `wanted` still holds.
    /// Returns whether `on_done` will be called, which it is not if the queue is full.
    pub fn reclaim(
        self: &Arc<Self>,
        wanted: impl FnOnce(&Self) -> bool + Send + 'static,
        on_done: impl FnOnce(Result<Reclaimed, EngineError>) + Send + 'static,
    ) -> bool {
        let threads = &self.space.threads;
        if threads.fetch_add(1, Ordering::Relaxed) >= RECLAIMS_MAX {
            threads.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        let shared = Arc::clone(self);
        let work = move || {
            let outcome = {
                let _exclusive = shared.space.merging.lock();
                if wanted(&shared) {
                    shared.merge()
                } else {
                    Ok(Reclaimed::Done)
                }
            };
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

    fn merge(&self) -> Result<Reclaimed, EngineError> {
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
