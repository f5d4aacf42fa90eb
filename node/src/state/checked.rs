//! Handles damage that is found in the state at run time, and frees disk space for the engine.

use std::cell::Cell;
use std::error::Error;
use std::io::Write as _;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use standby_store::disk::sync_directory;
use standby_store::engine::{
    Batch, Engine, EngineError, EngineSnapshot, FjallEngine, Pair, PairIter, Reclaimed,
};
use standby_store::limits::ENGINE_RESYNC_RESERVE_BYTES;
use standby_store::scrub::Scrubbable;

use crate::disk_watch::restart;
use crate::limits::{DISK_CHECK_MS, LOG_RELEASE_POLLS_MAX};
use crate::replication::{LogSpace, Rebuildable, ScrubShared, exit_fatally};

thread_local! {
    static TOLERATES_DAMAGE: Cell<bool> = const { Cell::new(false) };
}

/// Makes this thread's reads of damaged data fail without ending the process.
pub(crate) fn tolerate_damage_on_this_thread() {
    TOLERATES_DAMAGE.set(true);
}

/// Exits the process on damage if the state can be rebuilt, so that the next start quarantines the
/// state. Otherwise this node, and every node resynced from it, would serve wrong or missing data.
#[derive(Default)]
pub(super) struct DamagePolicy {
    pub(super) rebuildable: Arc<Rebuildable>,
    pub(super) scrub: Arc<ScrubShared>,
    /// The file in which to record the damage for the next start.
    pub(super) marker: Option<PathBuf>,
}

impl DamagePolicy {
    /// Returns only if the state cannot be rebuilt, or the thread tolerates damage.
    pub(super) fn report(&self, damage: &dyn Error) {
        if !self.rebuildable.holds() || TOLERATES_DAMAGE.get() {
            self.scrub.read_failed.store(true, Ordering::Relaxed);
            return;
        }
        let error = damage.to_string();
        if let Some(Err(error)) = self.marker.as_deref().map(|path| record(path, &error)) {
            tracing::warn!(%error, "cannot record the damage for the next start");
        }
        exit_fatally("reading the state", &error)
    }

    /// The damage that an earlier run recorded.
    pub(super) fn recorded(&self) -> Option<String> {
        let text = std::fs::read(self.marker.as_ref()?).ok()?;
        Some(String::from_utf8_lossy(&text).into_owned())
    }

    /// Returns `read`, after reporting any damage that made it fail.
    pub(super) fn check<T>(&self, read: Result<T, EngineError>) -> Result<T, EngineError> {
        read.inspect_err(|error| {
            if error.is_corruption() {
                self.report(error);
            }
        })
    }

    fn check_pairs<'a>(&'a self, pairs: PairIter<'a>) -> PairIter<'a> {
        Box::new(pairs.map(|pair: Result<Pair, _>| self.check(pair)))
    }
}

pub(super) fn record(marker: &Path, damage: &str) -> std::io::Result<()> {
    let mut file = std::fs::File::create(marker)?;
    file.write_all(damage.as_bytes())?;
    file.sync_all()?;
    marker.parent().map_or(Ok(()), sync_directory)
}

/// An engine whose reads follow a [`DamagePolicy`].
pub(super) struct Checked {
    pub(super) engine: FjallEngine,
    pub(super) policy: Arc<DamagePolicy>,
    pub(super) log_space: Arc<LogSpace>,
    /// The quarantine directory.
    pub(super) quarantine: PathBuf,
}

impl Checked {
    /// Removes the quarantined state if a snapshot restore needs its space.
    fn free_up_space(&self) -> Result<(), EngineError> {
        if self.engine.free_bytes() < ENGINE_RESYNC_RESERVE_BYTES {
            return FjallEngine::destroy(&self.quarantine);
        }
        Ok(())
    }

    /// Asks the log to release what it retains for returning nodes, if that would be enough, and
    /// returns whether space was freed. Those nodes then resync from a snapshot, and a running
    /// resync starts over.
    fn reclaim_log_space(&self, lacking_bytes: u64) -> bool {
        if !self.log_space.has(lacking_bytes) {
            return false;
        }
        let before_bytes = self.engine.free_bytes();
        self.log_space.want(true);
        let poll_interval = Duration::from_millis(DISK_CHECK_MS);
        let more = (0..LOG_RELEASE_POLLS_MAX).any(|_| {
            sleep(poll_interval);
            self.engine.free_bytes() > before_bytes
        });
        // Segments are removed one at a time; wait for the rest.
        sleep(poll_interval);
        self.log_space.want(false);
        more
    }
}

impl AsRef<FjallEngine> for Checked {
    fn as_ref(&self) -> &FjallEngine {
        &self.engine
    }
}

/// Passes on the result of a write. If the write failed on a full disk, this blocks until the process
/// restarts, so the caller sees only a stalled disk.
fn written(result: Result<(), EngineError>) -> Result<(), EngineError> {
    result.inspect_err(|error| restart::await_if_disk_full(error))
}

impl Engine for Checked {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.policy.check(self.engine.get(key))
    }

    fn value_bytes(&self, key: &[u8]) -> Result<Option<usize>, EngineError> {
        self.policy.check(self.engine.value_bytes(key))
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.policy.check_pairs(self.engine.range(from, to))
    }

    fn summaries(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.policy.check_pairs(self.engine.summaries(from, to))
    }

    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        self.policy.check(self.engine.last(from, to))
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        written(self.engine.write(batch))
    }

    fn persist(&self) -> Result<(), EngineError> {
        written(self.engine.persist())
    }

    fn durable_position(&self, key: &[u8]) -> Option<Bytes> {
        self.engine.durable_position(key)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        Box::new(CheckedSnapshot {
            snapshot: self.engine.snapshot(),
            policy: Arc::clone(&self.policy),
        })
    }

    fn image(&self) -> Box<dyn EngineSnapshot> {
        Box::new(CheckedSnapshot {
            snapshot: self.engine.image(),
            policy: Arc::clone(&self.policy),
        })
    }

    fn files(&self) -> Option<Box<dyn Scrubbable>> {
        self.engine.files()
    }

    fn begin_resync(&self) -> Result<(), EngineError> {
        self.free_up_space()?;
        written(self.engine.begin_resync())
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.free_up_space()?;
        written(self.engine.write_resync(batch))
    }

    /// Unchecked, because damage here does not affect the state.
    fn resync_range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.engine.resync_range(from, to)
    }

    fn abort_resync(&self) {
        self.engine.abort_resync();
    }

    fn discard_current(&self) {
        self.engine.discard_current();
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        written(self.engine.finish_resync())
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn retained_bytes(&self) -> u64 {
        self.engine.retained_bytes()
    }

    fn free_bytes(&self) -> u64 {
        self.engine.free_bytes()
    }

    /// Tries once more if that lacked disk space that the log could release.
    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        let reclaim = || {
            let reclaimed = self.policy.check(self.engine.reclaim());
            // Only a start recovers from a write that ran out of space.
            reclaimed.inspect_err(|error| _ = restart::request(error))
        };
        match reclaim()? {
            Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            } if self.reclaim_log_space(needed_bytes.saturating_sub(free_bytes)) => reclaim(),
            outcome => Ok(outcome),
        }
    }
}

struct CheckedSnapshot {
    snapshot: Box<dyn EngineSnapshot>,
    policy: Arc<DamagePolicy>,
}

impl EngineSnapshot for CheckedSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.policy.check_pairs(self.snapshot.range(from, to))
    }
}
