//! Opens the state. A damaged state is quarantined and replaced by an empty one, to be rebuilt from
//! the log or from a peer. `recovery` then decides whether the node may lead.

use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use standby_etcd::state::{EtcdState, HOT_KEYS_FROM};
use standby_interface::MachineError;
use standby_store::engine::{
    Batch, Engine, EngineError, EngineSnapshot, FjallEngine, FjallOptions, Pair, PairIter,
    Reclaimed,
};
use standby_store::limits::ENGINE_RESYNC_RESERVE_BYTES;
use standby_store::volume::Volume;

use super::engine::retry_while_disk_full;
use crate::limits::{DISK_CHECK_MS, LOG_RELEASE_POLLS_MAX};
use crate::replication::{Fatal, LogSpace, Rebuildable, exit_fatally};

/// Flags shared between the storage engine and the rest of the node.
#[derive(Clone, Debug, Default)]
pub(super) struct EngineFlags {
    /// Whether a lost state could be rebuilt.
    pub rebuildable: Arc<Rebuildable>,
    /// The log space that the state may reclaim.
    pub log_space: Arc<LogSpace>,
}

/// Opens the state on `volume`, and returns whether the existing one was quarantined.
///
/// `can_rebuild` means that the log or another node has all the data. Otherwise a damaged state is
/// left in place, because a partly damaged state is better than none. `flags` applies the same rule
/// to damage found later.
pub(super) fn open(
    volume: &Volume,
    can_rebuild: bool,
    flags: &EngineFlags,
) -> anyhow::Result<(EtcdState, bool)> {
    let (dir, quarantine) = (volume.engine_dir(), volume.damaged_engine_dir());
    let open_now = || open_in(volume, flags);
    let damage = match open_now() {
        Err(error) if can_rebuild && is_corruption(&error) => error,
        opened => return opened.map(|state| (state, false)),
    };
    let kept_in = quarantine.display();
    tracing::error!(error = %format!("{damage:#}"), %kept_in, "the state is damaged; starting empty and rebuilding it");
    // An existing quarantined state has all the data; the damaged one is then only an unfinished
    // rebuild.
    let is_second = quarantine.exists();
    if is_second {
        FjallEngine::destroy(&dir).context("removing a damaged state")?;
    } else {
        FjallEngine::rename(&dir, &quarantine).context("quarantining the damaged state")?;
    }
    let opened_empty = open_now().or_else(|error| {
        if !is_second {
            // An empty state fails too, so the files were not the cause.
            FjallEngine::rename(&quarantine, &dir).context("restoring the quarantined state")?;
        }
        Err(error)
    });
    opened_empty.map(|state| (state, true))
}

/// Removes the quarantined state to free its space. Call this only once the log and the state are
/// intact again; until then it may be the best copy.
pub(super) fn remove_quarantined(volume: &Volume) -> anyhow::Result<()> {
    FjallEngine::destroy(&volume.damaged_engine_dir()).context("removing a damaged state")
}

fn open_in(volume: &Volume, flags: &EngineFlags) -> anyhow::Result<EtcdState> {
    let (dir, options) = (
        volume.engine_dir(),
        FjallOptions::with_hot_keys_from(HOT_KEYS_FROM),
    );
    let engine = retry_while_disk_full("opening the state", || FjallEngine::open(&dir, &options))?;
    let engine = Checked {
        engine,
        rebuildable: Arc::clone(&flags.rebuildable),
        log_space: Arc::clone(&flags.log_space),
        quarantine: volume.damaged_engine_dir(),
    };
    // This scans the whole state, and so detects damage.
    Ok(EtcdState::open(Arc::new(engine))?)
}

/// Whether the state failed to open because its files are damaged.
fn is_corruption(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        let machine = cause.downcast_ref::<MachineError>();
        let engine = cause.downcast_ref::<EngineError>();
        matches!(machine, Some(MachineError::Undecodable { .. }))
            || engine.is_some_and(EngineError::is_corruption)
    })
}

/// An engine that exits the process if it finds damage at run time, so that the next start
/// quarantines the state. Otherwise this node, and every node resynced from it, would serve wrong
/// or missing data.
struct Checked {
    engine: FjallEngine,
    rebuildable: Arc<Rebuildable>,
    log_space: Arc<LogSpace>,
    /// The quarantine directory.
    quarantine: PathBuf,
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

/// Returns `read`, unless it failed because of damage and the state can be rebuilt; then exits.
fn checked<T>(rebuildable: &Rebuildable, read: Result<T, EngineError>) -> Result<T, EngineError> {
    match read {
        Err(error) if rebuildable.holds() && error.is_corruption() => exit_fatally(&Fatal {
            what: "reading the state",
            error: error.to_string(),
        }),
        read => read,
    }
}

fn checked_pairs<'a>(rebuildable: &'a Rebuildable, pairs: PairIter<'a>) -> PairIter<'a> {
    Box::new(pairs.map(|pair: Result<Pair, _>| checked(rebuildable, pair)))
}

impl Engine for Checked {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        checked(&self.rebuildable, self.engine.get(key))
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        checked_pairs(&self.rebuildable, self.engine.range(from, to))
    }

    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        checked(&self.rebuildable, self.engine.last(from, to))
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.engine.write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.engine.persist()
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        Box::new(CheckedSnapshot {
            snapshot: self.engine.snapshot(),
            rebuildable: Arc::clone(&self.rebuildable),
        })
    }

    fn image(&self) -> Box<dyn EngineSnapshot> {
        Box::new(CheckedSnapshot {
            snapshot: self.engine.image(),
            rebuildable: Arc::clone(&self.rebuildable),
        })
    }

    fn begin_resync(&self) -> Result<(), EngineError> {
        self.free_up_space()?;
        self.engine.begin_resync()
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.free_up_space()?;
        self.engine.write_resync(batch)
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        self.engine.finish_resync()
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn free_bytes(&self) -> u64 {
        self.engine.free_bytes()
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        match checked(&self.rebuildable, self.engine.reclaim())? {
            Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            } if self.reclaim_log_space(needed_bytes.saturating_sub(free_bytes)) => {
                checked(&self.rebuildable, self.engine.reclaim())
            }
            outcome => Ok(outcome),
        }
    }
}

struct CheckedSnapshot {
    snapshot: Box<dyn EngineSnapshot>,
    rebuildable: Arc<Rebuildable>,
}

impl EngineSnapshot for CheckedSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        checked_pairs(&self.rebuildable, self.snapshot.range(from, to))
    }
}

#[cfg(test)]
mod tests;
