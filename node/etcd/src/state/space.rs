//! The state's space on disk: how much it takes, and giving back what compactions have removed.
//!
//! That means to merge all that is left, which is dear, and some clients compact every few minutes. So a
//! compaction leads to it only once more has come in since the last time than may still come in: whoever is far
//! from the quota pays nothing, and whoever comes near it pays the oftener the nearer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;
use standby_store::engine::{EngineError, Reclaimed};

use super::core::Shared;
use crate::limits::{MAX_REQUEST_BYTES, RECLAIM_MIN_BYTES, RECLAIMS_MAX};

/// In bytes.
#[derive(Debug)]
pub(crate) struct Space {
    /// What the state takes, as of the last look.
    taken: AtomicU64,
    /// What it took when nothing in it was dead.
    merged: AtomicU64,
    /// What it may take.
    quota: AtomicU64,
    /// So that no look overwrites a later one.
    looking: Mutex<()>,
    merging: Mutex<()>,
    /// Threads that merge or wait to.
    threads: AtomicUsize,
}

impl Space {
    pub const fn new(taken: u64) -> Self {
        Self {
            taken: AtomicU64::new(taken),
            merged: AtomicU64::new(0),
            quota: AtomicU64::new(u64::MAX),
            looking: Mutex::new(()),
            merging: Mutex::new(()),
            threads: AtomicUsize::new(0),
        }
    }

    pub fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }
}

/// Whether a state that takes `taken` is to be merged: more has come in since it took `merged` than may still come in
/// below `room`. The largest request counts as if it had come: it is refused when it no longer fits.
fn pays(taken: u64, merged: u64, room: impl FnOnce() -> u64) -> bool {
    let came = taken.saturating_sub(merged);
    taken >= RECLAIM_MIN_BYTES && came >= room().saturating_sub(taken + MAX_REQUEST_BYTES as u64)
}

impl Shared {
    pub fn look_at_disk(&self) {
        let _latest = self.space.looking.lock();
        let taken = self.engine.disk_bytes();
        self.space.taken.store(taken, Ordering::Relaxed);
    }

    /// Looks at a state in which nothing is dead.
    pub fn look_at_merged(&self) {
        self.look_at_disk();
        let taken = self.space.taken();
        self.space.merged.store(taken, Ordering::Relaxed);
    }

    /// Sets what the state may take. A node that ended while it was to give back space does so now.
    pub fn set_quota(self: &Arc<Self>, quota: u64) {
        self.space.quota.store(quota, Ordering::Relaxed);
        if self.space.taken() + MAX_REQUEST_BYTES as u64 >= quota {
            self.reclaim_if_due();
        }
    }

    /// To be called when the deletions of a compaction have ended.
    pub fn reclaim_if_due(self: &Arc<Self>) {
        if self.is_due() {
            // Those that wait already will find the same.
            let _ = self.reclaim(Self::is_due, |_| {});
        }
    }

    /// Whether only an eighth of the quota is left, and not only for what is needed: a compaction would give room.
    pub fn needs_compaction(&self) -> bool {
        let quota = self.space.quota.load(Ordering::Relaxed);
        let merged = self.space.merged.load(Ordering::Relaxed);
        let taken = self.space.taken();
        taken >= quota - quota / 8 && taken >= merged.saturating_add(quota / 16)
    }

    fn is_due(&self) -> bool {
        self.look_at_disk();
        let merged = self.space.merged.load(Ordering::Relaxed);
        let quota = self.space.quota.load(Ordering::Relaxed);
        let room = || quota.min(self.space.taken().saturating_add(self.engine.free_bytes()));
        pays(self.space.taken(), merged, room)
    }

    /// Merges on a thread of its own, after whoever does already and if it is still `wanted` then. Returns
    /// whether `told` will hear of it: not when enough wait already.
    pub fn reclaim(
        self: &Arc<Self>,
        wanted: impl FnOnce(&Self) -> bool + Send + 'static,
        told: impl FnOnce(Result<Reclaimed, EngineError>) + Send + 'static,
    ) -> bool {
        let threads = &self.space.threads;
        if threads.fetch_add(1, Ordering::Relaxed) >= RECLAIMS_MAX {
            threads.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        let shared = Arc::clone(self);
        let work = move || {
            let outcome = {
                let _alone = shared.space.merging.lock();
                if wanted(&shared) {
                    shared.merge()
                } else {
                    Ok(Reclaimed::Done)
                }
            };
            shared.space.threads.fetch_sub(1, Ordering::Relaxed);
            told(outcome);
        };
        let started = thread::Builder::new().name("reclaim".into()).spawn(work);
        if let Err(error) = &started {
            threads.fetch_sub(1, Ordering::Relaxed);
            tracing::warn!(%error, "no thread to give back disk space with");
        }
        started.is_ok()
    }

    fn merge(&self) -> Result<Reclaimed, EngineError> {
        let before_bytes = self.space.taken();
        let outcome = self.engine.reclaim();
        match &outcome {
            Ok(Reclaimed::Done) => {
                self.look_at_merged();
                let after_bytes = self.space.taken();
                tracing::info!(before_bytes, after_bytes, "disk space was given back");
            }
            Ok(Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            }) => tracing::warn!(
                needed_bytes,
                free_bytes,
                "the disk lacks the room to give back what compactions have removed"
            ),
            Err(error) => tracing::warn!(%error, "disk space was not given back"),
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_merge_pays_once_more_came_in_than_may_still_come() {
        let of_100 = |taken_mib, merged_mib| pays(taken_mib * MIB, merged_mib * MIB, || 100 * MIB);
        assert!(!of_100(50, 10), "40 came, 48 may");
        assert!(of_100(55, 10), "45 came, 43 may");
        assert!(!of_100(90, 85), "5 came, 8 may");
        assert!(!of_100(7, 0), "too little to give back");
    }

    #[test]
    fn a_merge_pays_when_the_largest_request_no_longer_fits_below_the_quota() {
        let quota = 100 * MIB;
        let full = quota - MAX_REQUEST_BYTES as u64;
        assert!(pays(full, full, || quota));
        assert!(!pays(full - MIB, full - MIB, || quota));
    }
}
