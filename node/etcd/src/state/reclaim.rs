//! Measures the state's [size](super::space), and reclaims the space that compactions free.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Instant;

use standby_store::engine::{EngineError, Layout, Reclaimed};

use super::core::Shared;
use super::sizes::Sizes;
use super::space::{counted_until_merge, merge_is_worthwhile};
use crate::limits::{MAX_REQUEST_BYTES, QUOTA_LEASE_BYTES, RECLAIMS_MAX};

impl Shared {
    pub fn refresh_size(&self) {
        let space = &self.space;
        let _latest = space.refreshing.lock();
        let used = self.engine.disk_bytes();
        let layout = self.engine.layout();
        let retained = {
            let core = self.core.read();
            let records = match layout {
                Layout::Segments { retained_bytes } => retained_bytes,
                Layout::Tables => core.sizes.as_ref().map_or(used, Sizes::bytes),
            };
            let leases = core.leases.count() as u64 * QUOTA_LEASE_BYTES;
            used.min(records + leases)
        };
        let mut counted = retained;
        if layout == Layout::Tables {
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
        if self.is_merge_due() {
            // An earlier merge in the queue may make this one unnecessary.
            let merge = |shared: &Self| {
                if shared.is_merge_due() {
                    shared.merge()
                } else {
                    Ok(Reclaimed::Done)
                }
            };
            // If the queue is full, a queued merge will do the work.
            let _ = self.rewrite(merge, |_| {});
        }
    }

    /// Whether a compaction has deletions to do now. Unless memory is short, the deletions wait for
    /// running listings and for a backlogged engine.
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

    /// Whether listings need versions that the compaction at `revision` deletes, and the quota and
    /// the memory allow keeping them.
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

    fn is_merge_due(&self) -> bool {
        self.refresh_size();
        let merged = self.space.merged.load(Ordering::Relaxed);
        let quota = self.space.quota.load(Ordering::Relaxed);
        let capacity = || quota.min(self.space.used().saturating_add(self.engine.free_bytes()));
        let used = self.space.used();
        self.engine.layout() == Layout::Tables && merge_is_worthwhile(used, merged, capacity)
    }

    /// Runs `work` once no merge or conversion is running, and keeps others from starting meanwhile.
    pub fn exclusively<T>(&self, work: impl FnOnce(&Self) -> T) -> T {
        let _exclusive = self.space.merging.lock();
        work(self)
    }

    /// Queues a merge or a conversion on its own thread. Returns `false`, and never calls
    /// `on_done`, if the queue is full or the thread cannot start.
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
