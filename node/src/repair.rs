//! The command `repair`: makes a stopped node's volume start again.
//!
//! A repair takes every fact from the volume or from a flag, and deletes nothing. A volume that may
//! have lost acknowledged entries or its view gets a new ID first (V2, V11). The cluster then
//! treats it as a new node, which leads only after a forced promotion. An interrupted repair can
//! therefore be repeated, and leaves no volume that claims more than it has.

mod plan;
mod state;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, ValueEnum as _};
use standby_core::{Index, NodeId, VolumeId};
use standby_store::log::Log;
use standby_store::volume::{Committed, MetadataFile, Restore, Volume, VolumeError};

use self::plan::{Findings, Plan};
use self::state::{State, Stopped, damaged_zeo_files, has_files};
use crate::config::InterfaceName;
use crate::replication::Capabilities;
use crate::state::is_corruption;

/// What to do about a volume that `repair` can fix.
pub(crate) const ADVICE: &str = "keep this volume unless another node is in sync; `standby-node \
    repair` makes it start again (see \"The only copy is damaged\" in docs/troubleshooting.md)";
const STATE_LOST: &str = "the state is damaged or lost, and the log cannot rebuild it";
const STATE_LOST_ADVICE: &str = "keep this volume until another node, a backup or a volume \
    snapshot has replaced it (see \"The only copy is damaged\" in docs/troubleshooting.md)";
const REPAIRED_WITH_LOSS: &str = "repaired, with a new volume ID: approve its forced promotion or, \
    if the node is standalone, restart its clients";
const DAMAGE_REMAINS: &str = "these files cannot be repaired from this volume; the node serves what \
    is intact (see \"Damaged data\" in docs/zeo.md)";

/// The flags of `repair`.
#[derive(Debug, Args)]
pub(crate) struct RepairOptions {
    /// Data directory of a node that is not running.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,

    /// The node's interface. Needed only if the volume's files do not show it.
    #[arg(long, value_enum, ignore_case = true)]
    interface: Option<InterfaceName>,

    /// The node's name, for --volume.
    #[arg(long)]
    name: Option<String>,

    /// The ID that follows the node's name in the view's complete set. Used only if the file
    /// `identity` is damaged or missing. An empty value counts as none.
    #[arg(long, value_name = "ID", requires = "name")]
    volume: Option<String>,

    /// The node's --zeo-blob-dir, if it is run with one.
    #[arg(long, value_name = "DIR")]
    zeo_blob_dir: Option<PathBuf>,

    /// Also repair a volume that may have lost acknowledged writes. It gets a new ID, so a cluster
    /// continues from it only after a forced promotion.
    #[arg(long)]
    accept_data_loss: bool,

    /// Also repair an etcd state whose users may be lost, so that it starts without authentication.
    #[arg(long, requires = "accept_data_loss")]
    accept_auth_off: bool,
}

impl RepairOptions {
    /// Runs the repair and reports its outcome.
    pub fn run(&self) -> ExitCode {
        // The exit code still reports the outcome if the output is closed.
        match self.repair() {
            Ok(report) => {
                let _ = writeln!(std::io::stdout(), "{}", report.join("\n"));
                ExitCode::SUCCESS
            }
            Err(error) => {
                let _ = writeln!(std::io::stderr(), "error: {error:#}");
                ExitCode::FAILURE
            }
        }
    }

    fn repair(&self) -> anyhow::Result<Vec<String>> {
        let (mut volume, has_identity) =
            Volume::open_for_repair(&self.data_dir).context("--data-dir")?;
        let (found, state) = self.examine(&volume, has_identity)?;
        let plan = plan::plan(&found, self.claimed().as_ref())?;
        let lacks_flag = state.may_disable_auth && !self.accept_auth_off;
        let flag = if state.may_disable_auth {
            " --accept-auth-off"
        } else {
            ""
        };
        let cause = if state.losses.is_empty() {
            String::new()
        } else {
            format!("{STATE_LOST}: ")
        };
        ensure!(
            plan.losses.is_empty() || (self.accept_data_loss && !lacks_flag),
            "{cause}{}. Nothing was changed. If no other node has every acknowledged write, repeat this \
             command with --accept-data-loss{flag}",
            plan.losses.join("; ")
        );
        let has_lost = !plan.losses.is_empty();
        let mut report = apply(&mut volume, &found, plan, state)?;
        let remaining = match found.interface {
            InterfaceName::Etcd => Vec::new(),
            InterfaceName::Zeo => damaged_zeo_files(&volume, self.zeo_blob_dir.as_deref())?,
        };
        if has_lost {
            report.push(REPAIRED_WITH_LOSS.to_owned());
        } else if remaining.is_empty() {
            let outcome = if report.is_empty() {
                "found nothing to repair"
            } else {
                "repaired without loss"
            };
            report.push(outcome.to_owned());
        }
        if !remaining.is_empty() {
            report.extend(
                remaining
                    .iter()
                    .map(|file| format!("{} is damaged", file.display())),
            );
            report.push(DAMAGE_REMAINS.to_owned());
        }
        Ok(report)
    }

    fn claimed(&self) -> Option<NodeId> {
        Some(NodeId {
            name: self.name.clone()?,
            volume: VolumeId(self.volume.clone().filter(|id| !id.is_empty())?),
        })
    }

    fn examine(&self, volume: &Volume, has_identity: bool) -> anyhow::Result<(Findings, State)> {
        let mut damaged = Vec::new();
        let view = intact(volume.load_view(), MetadataFile::View, &mut damaged)?;
        let feed = intact(volume.load_feed(), MetadataFile::Feed, &mut damaged)?;
        let restore = intact(volume.load_restore(), MetadataFile::Restore, &mut damaged)?;
        let restored_level = match restore {
            Some(Restore::Finished { level, .. }) => level,
            Some(Restore::Unfinished) => {
                anyhow::bail!("the volume holds an unfinished restore; run that restore again")
            }
            None => 0,
        };
        let stored_level = view.as_ref().map_or(Ok(0), |_| volume.load_level())?;
        Capabilities::own().check_level(stored_level.max(restored_level))?;

        let identity = volume.identity().clone();
        let recorded =
            has_identity.then(|| InterfaceName::from_str(identity.interface_name(), false));
        let recorded = recorded
            .transpose()
            .map_err(|error| anyhow!("identity: {error}"))?;
        let files = interfaces_with_files(volume);
        let interface = plan::interface(&files, recorded, self.interface)?;

        let log = if identity.view_stored || view.is_some() {
            Log::inspect_existing(&volume.log_dir())?
        } else {
            Log::inspect(&volume.log_dir())?
        };
        let stopped = Stopped {
            volume,
            interface,
            log: &log,
            blob_dir: self.zeo_blob_dir.as_deref(),
        };
        let state = stopped.state()?;
        let needs_salvage =
            log.damaged.is_some() || state.applied.index < log.base.index || state.needs_new_log();
        let salvage = || Log::salvage(&volume.log_dir(), state.applied, state.through, None);
        let salvaged = needs_salvage.then(salvage);
        let salvaged = salvaged.transpose()?;
        ensure!(
            state.jumps_to.is_some() || salvaged.is_none_or(|it| it.last.index > Index(0)),
            "{STATE_LOST}; {STATE_LOST_ADVICE}"
        );
        let findings = Findings {
            identity,
            has_identity,
            interface,
            view: view.map(|stored| stored.view),
            committed: feed.committed,
            damaged,
            last: (state.jumps_to).unwrap_or(salvaged.map_or(log.last, |it| it.last)),
            salvaged,
            state_losses: state.losses.clone(),
        };
        Ok((findings, state))
    }
}

fn interfaces_with_files(volume: &Volume) -> Vec<InterfaceName> {
    let dir = volume.engine_dir();
    let all = InterfaceName::value_variants().iter().copied();
    all.filter(|it| has_files(&dir, *it)).collect()
}

/// A file's contents, or those of a missing one if it is damaged.
fn intact<T: Default>(
    read: Result<T, VolumeError>,
    file: MetadataFile,
    damaged: &mut Vec<MetadataFile>,
) -> Result<T, VolumeError> {
    if matches!(read, Err(VolumeError::Damaged { .. })) {
        damaged.push(file);
        return Ok(T::default());
    }
    read
}

/// Makes the changes, and describes them.
fn apply(
    volume: &mut Volume,
    found: &Findings,
    plan: Plan,
    mut state: State,
) -> anyhow::Result<Vec<String>> {
    let mut report = plan.losses;
    // First, because only these need much disk space.
    let is_built = state.prepare(volume, &mut report)?;
    if let Some(mut salvaged) = found.salvaged {
        salvaged.last = found.last;
        let applied = state.jumps_to.unwrap_or(state.applied);
        let dir = volume.begin_log_replacement()?;
        let copied = Log::salvage(&volume.log_dir(), applied, state.through, Some(&dir))?;
        let read = Log::inspect(&dir)?;
        ensure!(
            copied == salvaged && read.damaged.is_none() && read.last == salvaged.last,
            "the disk returns different data for each read; copy the volume to another disk"
        );
    }
    if !found.has_identity || plan.identity != found.identity {
        let id = plan.identity.volume.clone();
        let interface = found.interface;
        volume.repair_identity(plan.identity)?;
        report.push(format!("wrote the identity: {interface} volume {id}"));
    }
    for file in &found.damaged {
        volume.set_aside(*file)?;
        report.push(format!("set the damaged file `{}` aside", file.name()));
    }
    if plan.marks_committed {
        volume.update_feed(|feed| feed.committed = Some(Committed::Through(found.last)))?;
        report.push(format!("kept the log up to entry {}", found.last.index));
    }
    state.install(volume, is_built.then_some(found.interface), &mut report)?;
    if found.salvaged.is_some() {
        let last = found.last.index;
        let kept = volume.replace_log()?;
        let kept = kept.display();
        report.push(format!(
            "rewrote the log up to entry {last}; the old one is {kept}"
        ));
    }
    Ok(report)
}

/// Adds the cure to an error that stopped a node's start, if its volume is damaged.
pub(crate) fn advise(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(VolumeError::Damaged { .. } | VolumeError::IdentityMissing { .. }) => {
            anyhow!("{error:#}; {ADVICE}")
        }
        _ if is_corruption(&error) => anyhow!("{STATE_LOST}: {error:#}; {ADVICE}"),
        _ => error,
    }
}
