//! Opens the state. What its engine left may be damaged: then it is put aside, and the state begins empty, to be
//! rebuilt from the log or from a peer.
//!
//! Never decides what a node may do without its state: that is `recovery`.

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

use super::engine::with_room;
use crate::limits::{DISK_CHECK_MS, LOG_GIVES_WAY_LOOKS_MAX};
use crate::replication::{Fatal, LogRoom, Rebuildable, end_process};

/// What the state and the rest of the node tell each other while they run.
#[derive(Clone, Debug, Default)]
pub(super) struct Signs {
    /// From where the state could be had again.
    pub rebuildable: Arc<Rebuildable>,
    /// What the log takes for nodes that come back.
    pub log_room: Arc<LogRoom>,
}

/// Opens the state on `volume`, and says whether what was there had to be put aside. `can_rebuild`: the log or
/// another node has all of it. Otherwise a state that is damaged in one place is better than none, and is left as it is;
/// so is one in use, as long as `signs` do not say that it could be had again.
pub(super) fn open(
    volume: &Volume,
    can_rebuild: bool,
    signs: &Signs,
) -> anyhow::Result<(EtcdState, bool)> {
    let (dir, aside) = (volume.engine_dir(), volume.damaged_engine_dir());
    let open_now = || open_in(volume, signs);
    let damage = match open_now() {
        Err(error) if can_rebuild && is_corruption(&error) => error,
        opened => return opened.map(|state| (state, false)),
    };
    let kept_in = aside.display();
    tracing::error!(error = %format!("{damage:#}"), %kept_in, "the state is damaged: it begins empty, and is rebuilt");
    // One that lies there already held all there was; this one was begun since, and never became whole.
    let is_second = aside.exists();
    if is_second {
        FjallEngine::destroy(&dir).context("removing a damaged state")?;
    } else {
        FjallEngine::rename(&dir, &aside).context("putting the damaged state aside")?;
    }
    let begun = open_now().or_else(|error| {
        if !is_second {
            // It was not for what the files hold.
            FjallEngine::rename(&aside, &dir).context("putting the state back")?;
        }
        Err(error)
    });
    begun.map(|state| (state, true))
}

/// Removes what was put aside. For a node whose log and state are whole again: it needs the room, and until then
/// this may be the best there is.
pub(super) fn forget_damaged(volume: &Volume) -> anyhow::Result<()> {
    FjallEngine::destroy(&volume.damaged_engine_dir()).context("removing a damaged state")
}

fn open_in(volume: &Volume, signs: &Signs) -> anyhow::Result<EtcdState> {
    let (dir, options) = (
        volume.engine_dir(),
        FjallOptions::with_hot_keys_from(HOT_KEYS_FROM),
    );
    let engine = with_room("opening the state", || FjallEngine::open(&dir, &options))?;
    let engine = Checked {
        engine,
        rebuildable: Arc::clone(&signs.rebuildable),
        log_room: Arc::clone(&signs.log_room),
        aside: volume.damaged_engine_dir(),
    };
    // Reads all there is.
    Ok(EtcdState::open(Arc::new(engine))?)
}

/// Whether it is for what the files hold that the state cannot be opened.
fn is_corruption(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        let machine = cause.downcast_ref::<MachineError>();
        let engine = cause.downcast_ref::<EngineError>();
        matches!(machine, Some(MachineError::Undecodable { .. }))
            || engine.is_some_and(EngineError::is_corruption)
    })
}

/// An engine that ends the process when it meets damage in what was whole when it was opened: the next start
/// puts it aside. Answers would be wrong or missing until then, here and on every node that is filled from it.
struct Checked {
    engine: FjallEngine,
    rebuildable: Arc<Rebuildable>,
    log_room: Arc<LogRoom>,
    /// Where a damaged state is put.
    aside: PathBuf,
}

impl Checked {
    /// What comes instead needs the room more than a state that nobody can read.
    fn make_room(&self) -> Result<(), EngineError> {
        if self.engine.free_bytes() < ENGINE_RESYNC_RESERVE_BYTES {
            return FjallEngine::destroy(&self.aside);
        }
        Ok(())
    }

    /// Has the log give up what it keeps for nodes that come back, if it is enough: they can be filled by a snapshot
    /// instead, and whoever is being filled begins again. Whether that made any room.
    fn has_more_room(&self, lacking_bytes: u64) -> bool {
        if !self.log_room.has(lacking_bytes) {
            return false;
        }
        let before_bytes = self.engine.free_bytes();
        self.log_room.want(true);
        let look = Duration::from_millis(DISK_CHECK_MS);
        let more = (0..LOG_GIVES_WAY_LOOKS_MAX).any(|_| {
            sleep(look);
            self.engine.free_bytes() > before_bytes
        });
        // One file goes after the other.
        sleep(look);
        self.log_room.want(false);
        more
    }
}

/// Lets through what was read, and nothing that would have to be damage.
fn checked<T>(rebuildable: &Rebuildable, read: Result<T, EngineError>) -> Result<T, EngineError> {
    match read {
        Err(error) if rebuildable.holds() && error.is_corruption() => end_process(&Fatal {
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
        self.make_room()?;
        self.engine.begin_resync()
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.make_room()?;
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
            } if self.has_more_room(needed_bytes.saturating_sub(free_bytes)) => {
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
#[path = "state_tests.rs"]
mod tests;
