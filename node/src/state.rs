//! Opens the state. A damaged state is quarantined and replaced by an empty one, to be rebuilt from
//! the log or from a peer. `recovery` then decides whether the node may lead.

mod checked;
pub(crate) mod closed;
pub(crate) mod older_log;
pub(crate) mod quarantine;
pub(crate) mod recovery;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use anyhow::Context as _;
use standby_core::Position;
use standby_interface::{DamageHandler, Interface, MachineError, StateDir, StateMachine as _};
use standby_store::engine::{DamageHook, Engine, EngineError, FjallEngine, FjallOptions};
use standby_store::volume::Volume;

pub(crate) use self::checked::tolerate_damage_on_this_thread;
use self::checked::{Checked, DamagePolicy};
use self::quarantine::Quarantine;
use crate::advice::SALVAGE_ADVICE;
use crate::disk_watch::{restart, retry_while_disk_full};
use crate::replication::{LogSpace, Rebuildable, ScrubShared, exit_fatally, fatal};

/// A file in the state's directory that records damage found at run time, because a start does not
/// read all data. It is quarantined along with the state.
const DAMAGE_MARKER: &str = "damaged";

/// Flags shared between the storage engine and the rest of the node.
#[derive(Clone, Debug, Default)]
pub(crate) struct EngineFlags {
    /// Whether a lost state could be rebuilt.
    pub rebuildable: Arc<Rebuildable>,
    /// The log space that the state may reclaim.
    pub log_space: Arc<LogSpace>,
    /// Is notified of damage that does not end the process.
    pub scrub: Arc<ScrubShared>,
}

/// What opening a state does with the data that was written after its last checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leftovers {
    /// The log has that data, and the state goes on from its checkpoint.
    Discard,
    /// The state is only read.
    Keep,
}

/// Opens the state on `volume`.
///
/// `can_rebuild` means that the log or another node has all the data. Otherwise a damaged state is
/// left in place, because a partly damaged state is better than none. `flags` applies the same rule
/// to damage found later. `replays` says whether the log has all entries after a position.
/// `check_rebuild` is called before a damaged state is replaced, and may refuse that.
pub(crate) fn open<I: Interface>(
    volume: &Volume,
    options: &I::Options,
    can_rebuild: bool,
    replays: &dyn Fn(Position) -> bool,
    check_rebuild: &dyn Fn() -> anyhow::Result<()>,
    flags: &EngineFlags,
    leftovers: Leftovers,
) -> anyhow::Result<(I, I::Machine)> {
    let dir = volume.engine_dir();
    let quarantine = volume.damaged_engine_dir();
    let state_dir = Directory {
        policy: Arc::new(DamagePolicy {
            rebuildable: Arc::clone(&flags.rebuildable),
            scrub: Arc::clone(&flags.scrub),
            marker: Some(dir.join(DAMAGE_MARKER)),
        }),
        path: dir.clone(),
        is_only_copy: !can_rebuild,
        leftovers,
        engine: RefCell::default(),
        quarantine: quarantine.clone(),
        log_space: Arc::clone(&flags.log_space),
    };
    let open_now = || retry_while_disk_full("opening the state", || state_dir.open::<I>(options));
    let retry_truncated = |error| {
        // A restored journal begins with another cluster's positions, which may equal this log's.
        if is_corruption(&error)
            && volume.load_restore()?.is_none()
            && truncate_journal::<I>(&state_dir, options, replays)
        {
            return open_now();
        }
        Err(error)
    };
    let damage = match state_dir.policy.recorded().filter(|_| can_rebuild) {
        Some(recorded) => recorded,
        None => match open_now().or_else(retry_truncated) {
            Err(error) if can_rebuild && is_corruption(&error) => format!("{error:#}"),
            opened => return opened,
        },
    };
    check_rebuild().with_context(|| damage.clone())?;
    let kept_in = quarantine.display();
    tracing::error!(error = %damage, %kept_in, "the state is damaged; starting empty and rebuilding it");
    let taken = Quarantine::of(volume).take_state();
    let is_kept = taken.context("quarantining the damaged state")?;
    open_now().or_else(|error| {
        if is_kept {
            // An empty state fails too, so the files were not the cause.
            FjallEngine::rename(&quarantine, &dir).context("restoring the quarantined state")?;
        }
        Err(error)
    })
}

/// Drops a broken tail from a journal that an earlier version wrote, if the rest is a valid state
/// that the log continues. Returns whether it did.
fn truncate_journal<I: Interface>(
    dir: &Directory,
    options: &I::Options,
    replays: &dyn Fn(Position) -> bool,
) -> bool {
    if !I::ENGINE_HOLDS_STATE {
        return false;
    }
    let truncated = FjallEngine::truncate_unmarked_journal(&dir.path, |copy| {
        let copy = Directory {
            path: copy.to_owned(),
            leftovers: Leftovers::Keep,
            ..dir.clone()
        };
        let applied = I::open(options, &copy).map(|(_, state)| state.applied());
        // A state without a position may be the first part of a snapshot.
        applied.is_ok_and(|applied| applied != Position::START && replays(applied))
    });
    truncated.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot check whether the engine's journal is only torn");
        false
    })
}

/// Opens the state for a command other than `serve`. A damaged one is left in place.
pub(crate) fn open_offline<I: Interface>(
    volume: &Volume,
    options: &I::Options,
) -> anyhow::Result<(I, I::Machine)> {
    let flags = EngineFlags::default();
    open::<I>(
        volume,
        options,
        false,
        &|_| false,
        &|| Ok(()),
        &flags,
        Leftovers::Discard,
    )
}

/// Like [`open_offline`], for a state in another directory of the volume.
pub(crate) fn open_offline_in<I: Interface>(
    volume: &Volume,
    dir: &Path,
    options: &I::Options,
    leftovers: Leftovers,
) -> anyhow::Result<(I, I::Machine)> {
    let dir = Directory {
        path: dir.to_owned(),
        quarantine: volume.damaged_engine_dir(),
        is_only_copy: true,
        leftovers,
        engine: RefCell::default(),
        policy: Arc::default(),
        log_space: Arc::default(),
    };
    Ok(dir.open::<I>(options)?)
}

/// Makes the next start quarantine and rebuild the state in `dir`, if it can.
pub(crate) fn record_damage(dir: &Path, damage: &str) -> std::io::Result<()> {
    checked::record(&dir.join(DAMAGE_MARKER), damage)
}

/// Keeps the next start from quarantining the state in `dir` for damage that was found earlier.
pub(crate) fn forget_damage(dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(dir.join(DAMAGE_MARKER)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| standby_store::disk::sync_directory(dir)),
    }
}

/// The state's directory on the volume.
#[derive(Clone)]
struct Directory {
    path: PathBuf,
    quarantine: PathBuf,
    is_only_copy: bool,
    leftovers: Leftovers,
    /// The engine that the interface has opened.
    engine: RefCell<Weak<Checked>>,
    policy: Arc<DamagePolicy>,
    log_space: Arc<LogSpace>,
}

impl Directory {
    /// The engine keeps its leftovers until the interface has loaded the state, which may find damage.
    fn open<I: Interface>(&self, options: &I::Options) -> Result<(I, I::Machine), MachineError> {
        let opened = I::open(options, self)?;
        if self.leftovers == Leftovers::Discard
            && let Some(checked) = self.engine.take().upgrade()
        {
            let discarded = checked.engine.discard_leftovers();
            discarded.map_err(|error| MachineError::Storage(error.into()))?;
        }
        Ok(opened)
    }
}

impl StateDir for Directory {
    fn path(&self) -> &Path {
        &self.path
    }

    fn open_engine(
        &self,
        path: &Path,
        options: &FjallOptions,
    ) -> Result<Arc<dyn Engine>, MachineError> {
        let policy = Arc::clone(&self.policy);
        let options = FjallOptions {
            on_damage: Some(DamageHook(Arc::new(move |error| policy.report(error)))),
            keeps_leftovers: true,
            ..options.clone()
        };
        let opened = FjallEngine::open(path, &options).and_then(|engine| {
            // A state that is only read keeps its tables, so a refused start and `repair` need no space.
            if self.leftovers == Leftovers::Discard {
                engine.convert()?;
            }
            Ok(engine)
        });
        let engine = Arc::new(Checked {
            engine: opened.map_err(|error| MachineError::Storage(error.into()))?,
            policy: Arc::clone(&self.policy),
            log_space: Arc::clone(&self.log_space),
            quarantine: self.quarantine.clone(),
        });
        restart::watch(&engine);
        self.engine.replace(Arc::downgrade(&engine));
        Ok(engine)
    }

    fn damage_handler(&self) -> DamageHandler {
        let policy = Arc::clone(&self.policy);
        Arc::new(move |error| policy.report(error))
    }

    fn is_only_copy(&self) -> bool {
        self.is_only_copy
    }

    fn keeps_leftovers(&self) -> bool {
        self.leftovers == Leftovers::Keep
    }

    fn failure_handler(&self) -> Box<dyn Fn(MachineError) + Send + Sync> {
        let rebuildable = Arc::clone(&self.policy.rebuildable);
        Box::new(move |error| {
            restart::await_if_disk_full(&error);
            exit_unwritable("maintaining the state", &error, &rebuildable)
        })
    }
}

/// Exits because the state cannot be written. If its engine is damaged and nothing can rebuild it,
/// every run may end like this one, so the error advises a salvage.
pub(crate) fn exit_unwritable(
    what: &'static str,
    error: &MachineError,
    rebuildable: &Rebuildable,
) -> ! {
    let is_damaged = matches!(error, MachineError::Storage(cause)
        if cause.downcast_ref().is_some_and(EngineError::is_corruption));
    if is_damaged && !rebuildable.holds() {
        exit_fatally(what, &format!("{error}; {SALVAGE_ADVICE}"))
    }
    fatal(what, error)
}

/// Whether the state failed to open because its files are damaged.
pub(crate) fn is_corruption(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        let machine = cause.downcast_ref::<MachineError>();
        let engine = cause.downcast_ref::<EngineError>();
        matches!(machine, Some(MachineError::Undecodable { .. }))
            || engine.is_some_and(EngineError::is_corruption)
    })
}

#[cfg(test)]
mod tests;
