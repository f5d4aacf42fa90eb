//! Measures the state's size, and decides when a compaction is needed and when its deletions run.
//!
//! The quota counts the retained data, which no compaction has deleted. The engine reclaims the space of
//! the rest by itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;
use standby_store::engine::{EngineError, Reclaimed};

use super::core::Shared;
use crate::limits::{QUOTA_LEASE_BYTES, RECLAIMS_MAX};

/// The state's size at the last refresh, and its limits; all in bytes.
#[derive(Debug)]
pub(crate) struct Space {
    /// The size of the files.
    used: AtomicU64,
    /// The size of the data that no compaction has deleted.
    retained: AtomicU64,
    /// The value of `retained` when a compaction last finished.
    pub(super) swept: AtomicU64,
    /// The limit for `retained`.
    pub(super) quota: AtomicU64,
    /// Serializes refreshes, so that an old reading cannot overwrite a newer one.
    refreshing: Mutex<()>,
    /// Held during each defragmentation.
    reclaiming: Mutex<()>,
    /// Number of running or queued defragmentations.
    threads: AtomicUsize,
}

impl Space {
    pub const fn new() -> Self {
        Self {
            used: AtomicU64::new(0),
            retained: AtomicU64::new(0),
            swept: AtomicU64::new(0),
            quota: AtomicU64::new(u64::MAX),
            refreshing: Mutex::new(()),
            reclaiming: Mutex::new(()),
            threads: AtomicUsize::new(0),
        }
    }

    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub fn retained(&self) -> u64 {
        self.retained.load(Ordering::Relaxed)
    }

    /// What is left of the quota.
    pub fn headroom(&self) -> u64 {
        let quota = self.quota.load(Ordering::Relaxed);
        quota.saturating_sub(self.retained())
    }
}

impl Shared {
    pub fn refresh_size(&self) {
        let space = &self.space;
        let _latest = space.refreshing.lock();
        let used = self.engine.disk_bytes();
        let leases = self.core.read().leases.count() as u64 * QUOTA_LEASE_BYTES;
        let retained = used.min(self.engine.retained_bytes() + leases);
        space.used.store(used, Ordering::Relaxed);
        space.retained.store(retained, Ordering::Relaxed);
    }

    /// Records that a compaction's deletions are done.
    pub fn record_sweep(&self) {
        self.pins.record_sweep();
        self.refresh_size();
        let retained = self.space.retained();
        self.space.swept.store(retained, Ordering::Relaxed);
    }

    /// Whether a compaction has deletions to do now. They wait for running listings.
    pub fn can_sweep(&self) -> bool {
        let pending = self.pending_sweep();
        pending.is_some_and(|revision| !self.is_pinned_below(revision))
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
        self.space.retained() >= (quota - quota / 8).max(swept.saturating_add(quota / 16))
    }

    /// Queues a defragmentation on its own thread. Returns `false`, and never calls `on_done`, if the
    /// queue is full or the thread cannot start.
    pub fn start_reclaim(
        self: &Arc<Self>,
        on_done: impl FnOnce(Result<Reclaimed, EngineError>) + Send + 'static,
    ) -> bool {
        let threads = &self.space.threads;
        if threads.fetch_add(1, Ordering::Relaxed) >= RECLAIMS_MAX {
            threads.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        let shared = Arc::clone(self);
        let work = move || {
            let outcome = shared.reclaim();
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

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        let _exclusive = self.space.reclaiming.lock();
        let before_bytes = self.space.used();
        let outcome = self.engine.reclaim();
        match &outcome {
            Ok(Reclaimed::Done) => {
                self.refresh_size();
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
