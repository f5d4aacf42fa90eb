//! Keeps a damaged or discarded state until its replacement is durable. The source of the
//! replacement may be damaged too, and the quarantined state then has the last copy of a record.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_core::Index;
use standby_store::disk::sync_directory;
use standby_store::engine::{EngineError, FjallEngine};
use standby_store::log::LogReader;
use standby_store::volume::Volume;

use crate::disk_watch::may_apply;
use crate::limits::DISK_CHECK_MS;
use crate::replication::Shared;

/// The file in the quarantined state with the highest index that the state may include.
const EXTENT_FILE: &str = "extent";
/// What precedes the index in that file: its kind and version.
const EXTENT_PREFIX: &str = "standby-extent 1 ";
/// An empty file that marks a quarantined state whose replacement is complete, but has losses.
const REPLACED_FILE: &str = "replaced";
/// The extent of a state that only a snapshot is sure to replace.
const UNKNOWN_EXTENT: Index = Index(u64::MAX);

/// A volume's quarantine directory, which may not exist.
pub(crate) struct Quarantine {
    dir: PathBuf,
    state_dir: PathBuf,
}

/// How far the state that replaces a quarantined one has come.
#[derive(Clone, Copy, Debug, Default)]
struct Replacement {
    durable: Index,
    snapshot_installed: bool,
    /// Data has arrived for it, and the disk is full.
    needs_space: bool,
    /// Whether the replacement lacks parts that its source had lost.
    has_losses: bool,
}

impl Replacement {
    fn of(shared: &Shared, log: &LogReader, recovered: Index) -> Self {
        let has_begun = log.last().index > Index(0)
            || shared.log.backlog.exceeds(0)
            || shared.state.restore_backlog.exceeds(0);
        let is_full = shared.disk.is_full.load(Ordering::Relaxed) || !may_apply(shared);
        Self {
            durable: recovered.max(shared.checkpoint()),
            snapshot_installed: shared.log.snapshot_installed.load(Ordering::Relaxed),
            needs_space: has_begun && is_full,
            // A resync publishes its losses before its completion, so they are read last.
            has_losses: shared.state.losses.load(Ordering::SeqCst) > 0,
        }
    }

    fn is_complete(self, extent: Index) -> bool {
        self.snapshot_installed || self.durable >= extent
    }

    /// Why a quarantined state that reaches `extent` may be removed.
    fn reason_to_remove(self, extent: Index) -> Option<&'static str> {
        if self.has_losses {
            return None;
        }
        if self.is_complete(extent) {
            return Some("its replacement is complete");
        }
        self.needs_space
            .then_some("its replacement needs the disk space")
    }
}

impl Quarantine {
    pub fn of(volume: &Volume) -> Self {
        Self {
            dir: volume.damaged_engine_dir(),
            state_dir: volume.engine_dir(),
        }
    }

    /// Moves the state here, and returns whether it did. If the current one is the unfinished
    /// replacement of a state that is here already, it is removed instead.
    pub fn take_state(&self) -> Result<bool, EngineError> {
        if self.state_dir.exists() && self.dir.join(REPLACED_FILE).exists() {
            // The current state and the quarantined one may each have what the other lacks, so both
            // are kept.
            let mut number = 1;
            let numbered = |number: u32| self.dir.with_added_extension(number.to_string());
            while numbered(number).exists() {
                number += 1;
            }
            FjallEngine::rename(&self.dir, &numbered(number))?;
            tracing::warn!(dir = %numbered(number).display(), "keeping an earlier quarantined state");
        }
        if self.dir.exists() || !self.state_dir.exists() {
            return FjallEngine::destroy(&self.state_dir).map(|()| false);
        }
        // The files exist only if this state was moved out of quarantine.
        for file in [EXTENT_FILE, REPLACED_FILE] {
            let _ = fs::remove_file(self.state_dir.join(file));
        }
        FjallEngine::rename(&self.state_dir, &self.dir).map(|()| true)
    }

    /// Records that the state includes nothing after `last`, unless its extent is recorded already.
    /// Zero means unknown.
    pub fn record_extent(&self, last: Index) {
        let path = self.dir.join(EXTENT_FILE);
        if !self.dir.exists() || path.exists() {
            return;
        }
        let extent = if last == Index(0) {
            UNKNOWN_EXTENT
        } else {
            last
        };
        let written = File::create(path).and_then(|mut file| {
            writeln!(file, "{EXTENT_PREFIX}{}", extent.0)?;
            file.sync_all()?;
            sync_directory(&self.dir)
        });
        if let Err(error) = written {
            tracing::warn!(%error, "cannot record the extent of the quarantined state");
        }
    }

    /// Whether a state is here that may have more than its replacement, which has reached `index`.
    pub fn is_ahead_of(&self, index: Index) -> bool {
        let extent = self.extent();
        self.dir.exists() && (index == Index(0) || (index < extent && extent != UNKNOWN_EXTENT))
    }

    fn extent(&self) -> Index {
        let text = fs::read_to_string(self.dir.join(EXTENT_FILE)).unwrap_or_default();
        let number = text.strip_prefix(EXTENT_PREFIX);
        let number = number.and_then(|rest| rest.strip_suffix('\n')?.parse().ok());
        number.map_or(UNKNOWN_EXTENT, Index)
    }

    /// Starts a thread that removes the state once it is replaced. Call this before anything is
    /// applied, and only if the log and the current state are intact.
    pub fn remove_when_replaced(self, shared: Arc<Shared>, log: LogReader) -> io::Result<()> {
        if !self.dir.exists() {
            // Finishes an interrupted removal.
            return FjallEngine::destroy(&self.dir).map_err(io::Error::other);
        }
        let extent = self.extent();
        let recovered = shared.applied();
        let watch = move || {
            let mut has_warned = false;
            let mut is_marked = false;
            while self.dir.exists() {
                let replacement = Replacement::of(&shared, &log, recovered);
                if let Some(reason) = replacement.reason_to_remove(extent) {
                    return self.remove(reason);
                }
                if replacement.is_complete(extent) && !is_marked {
                    is_marked = self.mark_replaced().is_ok();
                }
                if replacement.has_losses && !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        dir = %self.dir.display(),
                        "keeping the quarantined state, because it may have what its replacement lacks"
                    );
                }
                std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
            }
        };
        let thread = std::thread::Builder::new().name("quarantine".into());
        thread.spawn(watch).map(drop)
    }

    fn mark_replaced(&self) -> io::Result<()> {
        File::create(self.dir.join(REPLACED_FILE))?;
        sync_directory(&self.dir)
    }

    fn remove(&self, reason: &str) {
        match FjallEngine::destroy(&self.dir) {
            Ok(()) => tracing::info!(reason, "removed the quarantined state"),
            Err(error) => tracing::warn!(%error, "cannot remove the quarantined state"),
        }
    }
}

#[cfg(test)]
mod tests;
