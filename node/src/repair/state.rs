//! Finds the state that a volume continues from, and salvages it if it is damaged.
//!
//! A state that has lost something is no longer the result of its log. It therefore moves to a
//! position that no other node has, so that they all resync from it, and to a revision that no
//! client has seen.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use standby_core::{Entry, Index, Position};
use standby_etcd::state::{HOT_KEYS_FROM, Salvage as EtcdSalvage};
use standby_interface::{Interface, Jump, Rebase, StateMachine as _};
use standby_store::engine::{AfterBreak, FjallEngine, Remains};
use standby_store::log::{Log, Recovered};
use standby_store::volume::Volume;
use standby_zeo_store::{Directory, Salvage as ZeoSalvage};

use crate::advice::{STATE_LOST, STATE_LOST_ADVICE};
use crate::config::InterfaceName;
use crate::interfaces::{Etcd, EtcdOptions, Zeo, ZeoOptions};
use crate::state::closed::{Checkpoint, engine_in, read_log, replay_log};
use crate::state::older_log::is_log_older;
use crate::state::quarantine::Quarantine;
use crate::state::recovery::{continues, covers};
use crate::state::{Leftovers, forget_damage, is_corruption, open_offline_in, record_damage};

/// How far the log index and the revision of a state with losses move ahead. etcd's manual suggests
/// the same number for a restore.
const JUMP_ENTRIES: u64 = 1_000_000_000;

/// Whether `dir` has any file of a state of `interface`.
pub(super) fn has_files(dir: &Path, interface: InterfaceName) -> bool {
    FjallEngine::exists(&engine_in(dir, interface))
        || (interface == InterfaceName::Zeo && ZeoSalvage::has_record_files(dir))
}

/// The node's settings with which its state is opened.
pub(super) struct Settings {
    etcd: EtcdOptions,
    zeo: ZeoOptions,
}

impl Settings {
    pub fn new(blob_dir: Option<PathBuf>, memory_limit: Option<u64>) -> Self {
        let etcd = EtcdOptions {
            memory_limit,
            ..EtcdOptions::default()
        };
        let zeo = ZeoOptions {
            blob_dir,
            memory_limit,
            ..ZeoOptions::default()
        };
        Self { etcd, zeo }
    }

    fn blob_dir(&self) -> Option<&Path> {
        self.zeo.blob_dir.as_deref()
    }

    /// Fails if the ZEO state in `dir` has its blobs elsewhere, because a salvage would take them for lost.
    /// A node creates its blob directory before its first record.
    pub fn require_blob_dir(&self, dir: &Path) -> anyhow::Result<()> {
        let blobs = Directory::blobs_path(dir, self.blob_dir());
        ensure!(
            blobs.is_dir() || !ZeoSalvage::has_record_files(dir),
            "the blob directory {} does not exist. Nothing was changed. Pass the --zeo-blob-dir with \
             which the node runs, if any. Only if the blobs are lost, create that directory empty",
            blobs.display()
        );
        Ok(())
    }
}

/// Makes a ZEO state start with its damaged record files, stages and blobs, and lists them. The list is
/// empty if the log still has every entry, because the node can then recreate the state.
pub(super) fn tolerate_zeo_damage(
    volume: &Volume,
    settings: &Settings,
) -> anyhow::Result<Vec<PathBuf>> {
    let dir = volume.engine_dir();
    if Log::inspect(&volume.log_dir())?.base == Position::START {
        return Ok(Vec::new());
    }
    let stages = ZeoSalvage::patch_files(&dir, settings.blob_dir())?;
    forget_damage(&dir)?;
    Ok([scrub_zeo(volume, settings)?, stages].concat())
}

/// Lets the next start recreate a damaged state at `applied` from a log that has every entry, and returns
/// whether it will. The node might otherwise release that log before it meets the damage.
pub(super) fn request_rebuild(
    volume: &Volume,
    interface: InterfaceName,
    settings: &Settings,
    applied: Position,
) -> anyhow::Result<bool> {
    let dir = volume.engine_dir();
    let log = Log::inspect(&volume.log_dir())?;
    let is_log_whole = log.base == Position::START && log.last != Position::START;
    if !is_log_whole || !continues(&log, applied) || !has_files(&dir, interface) {
        return Ok(false);
    }
    let is_damaged = match interface {
        InterfaceName::Etcd => Remains::read(&dir, HOT_KEYS_FROM, AfterBreak::Keep)?.is_damaged,
        InterfaceName::Zeo => match scrub_zeo(volume, settings) {
            Err(error) if is_corruption(&error) => true,
            damaged => !damaged?.is_empty(),
        },
    };
    if is_damaged {
        record_damage(&dir, "a salvage has found damaged files")?;
    }
    Ok(is_damaged)
}

fn scrub_zeo(volume: &Volume, settings: &Settings) -> anyhow::Result<Vec<PathBuf>> {
    let dir = volume.engine_dir();
    let (interface, _state) = open_offline_in::<Zeo>(volume, &dir, &settings.zeo, Leftovers::Keep)?;
    let mut damaged = Vec::new();
    for files in interface.files() {
        files
            .scrub(0..=u64::MAX, &mut damaged)
            .context("cannot verify the state")?;
    }
    Ok(damaged.into_iter().map(|(_, path)| path).collect())
}

enum Salvage {
    Etcd(Box<EtcdSalvage>),
    Zeo(Box<ZeoSalvage>),
}

/// The state that the volume continues from.
#[derive(Default)]
pub(super) struct State {
    /// The position from which the log is replayed.
    pub applied: Position,
    /// The last entry that the state can apply, if a damaged stage file blocks the later ones.
    pub through: Option<Index>,
    /// The position to which the state moves after the replay, if it is no longer the result of its log.
    pub jumps_to: Option<Position>,
    /// Whether this is the quarantined state, which must be moved back.
    pub is_quarantined: bool,
    /// A description of each thing that is or may be lost.
    pub losses: Vec<String>,
    /// Whether etcd's users may be lost, so that the node could start without authentication.
    pub may_disable_auth: bool,
    /// The work that a damaged state needs, until [`State::prepare`] has done it.
    salvage: Option<Salvage>,
}

/// A state that needs a salvage.
struct Damaged {
    state: State,
    /// A log index that the state is known to have reached.
    reached: Option<Index>,
}

/// A stopped node's volume.
pub(super) struct StoppedVolume<'a> {
    pub volume: &'a Volume,
    pub interface: InterfaceName,
    pub log: &'a Recovered,
    pub settings: &'a Settings,
}

impl StoppedVolume<'_> {
    /// Returns the current state, unless a quarantined state has more. That is so if the node was
    /// stopped before it had copied a replacement from another node.
    pub fn state(&self) -> anyhow::Result<State> {
        let mut state = self.examine(&self.volume.engine_dir())?;
        let is_continued = continues(self.log, state.applied);
        // This is how far the current state gets by replaying the log.
        let reach = if is_continued {
            self.log.last
        } else {
            state.applied
        };
        if !Quarantine::of(self.volume).is_ahead_of(reach.index) {
            return Ok(state);
        }
        match self.examine(&self.volume.damaged_engine_dir()) {
            Ok(mut quarantined) if quarantined.applied > reach => {
                let loss = format!(
                    "the state is an unfinished copy, and the quarantined one ends at entry {}",
                    quarantined.applied.index
                );
                quarantined.losses.insert(0, loss);
                quarantined.is_quarantined = true;
                Ok(quarantined)
            }
            Err(error) if reach == Position::START => Err(error.context("the quarantined state")),
            Err(error) => {
                let loss = format!("the quarantined state may have later writes, but: {error:#}");
                state.losses.push(loss);
                Ok(state)
            }
            Ok(_) => Ok(state),
        }
    }

    /// Finds out what is left of the state in `dir`. The default [`State`] means that the whole log is
    /// replayed onto an empty one.
    fn examine(&self, dir: &Path) -> anyhow::Result<State> {
        // Opening a missing state would create one.
        if !has_files(dir, self.interface) {
            return Ok(State::default());
        }
        // If the log begins with the first entry, a damaged state may need no salvage: the node
        // quarantines it when it starts, and recreates it from the log.
        let log = self.log;
        let checkpoint = Checkpoint::read(dir, self.interface, &|_| false);
        let stored = checkpoint.map(|checkpoint| checkpoint.applied.index);
        let seems_covered = dir == self.volume.engine_dir() && covers(log, stored);
        let (blob_dir, limit) = (self.settings.blob_dir(), self.settings.etcd.memory_limit);
        let is_log_older = seems_covered
            && log.damaged.is_none()
            && is_log_older(self.volume, self.interface, blob_dir, limit)?;
        let can_recreate = seems_covered && !is_log_older;
        let is_log_whole = can_recreate && log.damaged.is_none() && log.last != Position::START;
        // The files are examined before the state is opened, because that truncates a damaged journal.
        let damaged = match self.interface {
            _ if is_log_whole => None,
            InterfaceName::Etcd => self.salvage_etcd(
                dir,
                is_log_older || stored.unwrap_or_default() < log.base.index,
            )?,
            InterfaceName::Zeo => self.salvage_zeo(dir, is_log_older)?,
        };
        if let Some(Damaged { state, reached }) = damaged {
            let is_in_log = can_recreate && reached.is_some_and(|index| index <= log.last.index);
            return Ok(if is_in_log { State::default() } else { state });
        }
        let applied = match self.interface {
            InterfaceName::Etcd => self.checkpoint::<Etcd>(dir, &self.settings.etcd),
            InterfaceName::Zeo => self.checkpoint::<Zeo>(dir, &self.settings.zeo),
        };
        match applied {
            Err(error) if is_corruption(&error) && can_recreate => Ok(State::default()),
            Err(error) if is_corruption(&error) => {
                Err(anyhow!("{STATE_LOST}: {error:#}; {STATE_LOST_ADVICE}"))
            }
            applied => Ok(State {
                applied: applied?,
                ..State::default()
            }),
        }
    }

    /// Makes the state durable, because the new log will begin after it.
    fn checkpoint<I: Interface>(
        &self,
        dir: &Path,
        options: &I::Options,
    ) -> anyhow::Result<Position> {
        let (_interface, mut state) =
            open_offline_in::<I>(self.volume, dir, options, Leftovers::Keep)?;
        Ok(state.checkpoint()?)
    }

    /// A position far beyond both `applied` and the end of the log, which no other node has.
    fn beyond(&self, applied: Position) -> Position {
        let last = self.log.last;
        let index = Index(applied.index.max(last.index).0 + JUMP_ENTRIES);
        Position::new(applied.epoch.max(last.epoch), index)
    }

    /// Whether the log has every entry after `applied`, even if it is damaged before that.
    fn replays(&self, applied: Position) -> bool {
        if self.log.damaged.is_none() {
            return continues(self.log, applied);
        }
        let salvaged = Log::salvage(&self.volume.log_dir(), applied, None, None);
        salvaged.is_ok_and(|salvaged| salvaged.is_lossless() && salvaged.highest >= applied.index)
    }

    /// Plans the salvage of the etcd state in `dir`. Returns `None` if it is intact. `is_outdated` means
    /// that the segments may have records after the checkpoint which the log lacks.
    fn salvage_etcd(&self, dir: &Path, is_outdated: bool) -> anyhow::Result<Option<Damaged>> {
        let replays = |applied| self.replays(applied);
        let log = |after, visit: &mut dyn FnMut(Entry)| read_log(self.volume, after, visit);
        let limit = self.settings.etcd.memory_limit;
        let plan = |remains| EtcdSalvage::plan(remains, &replays, self.log.base, &log, limit);
        if is_outdated {
            let remains = Remains::read_outdated(dir, HOT_KEYS_FROM)?;
            let salvage = EtcdSalvage::plan(remains, &|_| false, self.log.base, &log, limit)?;
            if salvage.applied.is_none() && salvage.has_keys() {
                return Ok(Some(self.damaged_etcd(salvage)));
            }
        }
        let read = |after| {
            Remains::read(dir, HOT_KEYS_FROM, after)
                .with_context(|| format!("cannot read {}", dir.display()))
        };
        let remains = read(AfterBreak::Drop)?;
        if !remains.is_damaged {
            return Ok(None);
        }
        let is_earlier = remains.is_earlier_state;
        let mut salvage = plan(remains)?;
        // The journal up to its break is an earlier state, which loses nothing if the log continues it.
        // Otherwise the writes after the break are kept too. They are also kept on a restored volume,
        // whose journal begins with another cluster's positions that may equal this log's.
        let is_restored = !matches!(self.volume.load_restore(), Ok(None));
        if is_earlier && (is_restored || !salvage.applied.is_some_and(replays)) {
            drop(salvage);
            salvage = plan(read(AfterBreak::Keep)?)?;
        }
        Ok(Some(self.damaged_etcd(salvage)))
    }

    fn damaged_etcd(&self, salvage: EtcdSalvage) -> Damaged {
        let reached = match salvage.applied {
            Some(applied) => applied.index,
            // An entry adds at most one revision, so there were at least as many entries.
            None => Index(salvage.revision.unsigned_abs()),
        };
        let applied = salvage.applied.unwrap_or(self.log.last);
        let state = State {
            applied,
            jumps_to: (!salvage.losses.is_empty()).then(|| self.beyond(applied)),
            losses: salvage.losses.clone(),
            may_disable_auth: salvage.may_disable_auth,
            salvage: Some(Salvage::Etcd(salvage.into())),
            ..State::default()
        };
        Damaged {
            state,
            reached: Some(reached),
        }
    }

    /// Plans the salvage of the ZEO state in `dir`. Returns `None` if its index and stages are intact.
    fn salvage_zeo(&self, dir: &Path, is_log_older: bool) -> anyhow::Result<Option<Damaged>> {
        let log = |after, visit: &mut dyn FnMut(Entry)| read_log(self.volume, after, visit);
        let salvage = match ZeoSalvage::plan(
            dir,
            self.settings.blob_dir(),
            self.log.base,
            &log,
            is_log_older,
        ) {
            Ok(Some(salvage)) => salvage,
            Ok(None) => return Ok(None),
            Err(error) if error.is_corruption() => {
                return Err(anyhow!("{STATE_LOST}: {error}; {STATE_LOST_ADVICE}"));
            }
            Err(error) => return Err(error.into()),
        };
        let reached = salvage.applied.map(|applied| applied.index);
        let applied = salvage.applied.unwrap_or(self.log.last);
        let state = State {
            applied,
            through: salvage.applies_through(),
            jumps_to: salvage.applied.is_none().then(|| self.beyond(applied)),
            losses: salvage.losses.clone(),
            salvage: Some(Salvage::Zeo(salvage.into())),
            ..State::default()
        };
        Ok(Some(Damaged { state, reached }))
    }
}

impl State {
    /// Whether the log must be replaced by one that continues this state.
    pub fn needs_new_log(&self) -> bool {
        self.is_quarantined || self.jumps_to.is_some() || self.through.is_some()
    }

    /// Makes the changes that lose nothing: it rewrites ZEO's stage files, and writes a new engine next
    /// to a damaged one. Returns whether there is such an engine for [`install_engine`].
    pub fn prepare(
        &mut self,
        volume: &Volume,
        settings: &Settings,
        report: &mut Vec<String>,
    ) -> anyhow::Result<bool> {
        match self.salvage.take() {
            None => return Ok(false),
            Some(Salvage::Etcd(salvage)) => self.build_etcd(volume, settings, *salvage)?,
            Some(Salvage::Zeo(salvage)) => {
                let base = Log::inspect(&volume.log_dir())?.base;
                let log = |after, visit: &mut dyn FnMut(Entry)| read_log(volume, after, visit);
                if salvage.refill_stages(base, &log)? > 0 {
                    report.push("rewrote the damaged stage files from the log".to_owned());
                }
                if !salvage.has_damaged_index() {
                    return Ok(false);
                }
                let dir = volume.begin_state_replacement()?;
                let written = salvage.write_index(&dir, self.jumps_to, JUMP_ENTRIES);
                written.context("cannot write the new index")?;
                // Once the new index is installed, a repeated salvage would not look for these.
                let skipped = salvage.skipped();
                if !skipped.is_empty() {
                    let kept = volume.keep_records(&skipped)?;
                    report.push(format!(
                        "set the damaged records aside in {}",
                        kept.display()
                    ));
                }
            }
        }
        Ok(true)
    }

    /// Sets aside what the next start would discard, because a log that has lost entries may not have it.
    /// Returns where that is kept, if there is any. Any new engine must be installed.
    pub fn keep_dropped(
        &self,
        volume: &Volume,
        interface: InterfaceName,
        settings: &Settings,
    ) -> anyhow::Result<Option<PathBuf>> {
        volume.keep_quarantined()?;
        let dir = volume.engine_dir();
        // Stages and blobs count too, even without an index or a record file.
        if !dir.read_dir().is_ok_and(|mut files| files.next().is_some()) {
            return Ok(None);
        }
        if self.jumps_to.unwrap_or(self.applied) == Position::START {
            // The log is replayed onto an empty state, and this one may not even open.
            return Ok(Some(volume.keep_state()?));
        }
        let leftovers = match interface {
            InterfaceName::Etcd => {
                Remains::read(&dir, HOT_KEYS_FROM, AfterBreak::Keep)?.into_leftovers()
            }
            InterfaceName::Zeo => ZeoSalvage::leftovers(&dir, settings.blob_dir())?,
        };
        let to_end = |(file, from)| (file, from..u64::MAX);
        let parts: Vec<_> = leftovers.into_iter().map(to_end).collect();
        let kept = (!parts.is_empty()).then(|| volume.keep_records(&parts));
        Ok(kept.transpose()?)
    }

    fn build_etcd(
        &self,
        volume: &Volume,
        settings: &Settings,
        salvage: EtcdSalvage,
    ) -> anyhow::Result<()> {
        let dir = volume.begin_state_replacement()?;
        let written = salvage.write(&dir, self.applied);
        written.context("cannot write the new state")?;
        drop(salvage);
        let (_interface, mut state) =
            open_offline_in::<Etcd>(volume, &dir, &settings.etcd, Leftovers::Discard)?;
        if let Some(position) = self.jumps_to {
            replay_log(volume, &mut state, self.applied)?;
            let jump = Some(Jump {
                entries: JUMP_ENTRIES,
                highest_mark: 0,
            });
            state.rebase(Rebase { position, jump })?;
        }
        state.checkpoint()?;
        Ok(())
    }
}

/// Makes the quarantined state the current one again.
pub(super) fn restore_quarantined(volume: &Volume) -> anyhow::Result<()> {
    forget_damage(&volume.damaged_engine_dir())?;
    volume.restore_quarantined()?;
    Ok(())
}

/// Replaces the engine by the one that [`State::prepare`] has written. Returns where the old one is kept.
pub(super) fn install_engine(volume: &Volume, interface: InterfaceName) -> anyhow::Result<PathBuf> {
    let dir = volume.engine_dir();
    let kept = volume.replace_engine(&engine_in(&dir, interface))?;
    forget_damage(&dir)?;
    Ok(kept)
}
