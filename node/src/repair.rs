//! The command `repair`, which salvages the damaged volume of a stopped node so that it starts again.
//!
//! A salvage takes every fact from the volume or from a flag, and deletes nothing. A volume that may
//! have lost acknowledged entries or its view gets a new ID first (V2, V11). The cluster then
//! treats it as a new node, which leads only after a forced promotion. An interrupted salvage can
//! therefore be repeated, and leaves no volume that claims more than it has.

mod plan;
mod state;

use std::io;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, ValueEnum as _};
use standby_core::{Index, NodeId, VolumeId};
use standby_interface::cgroup_memory_limit;
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::log::Log;
use standby_store::volume::{Committed, MetadataFile, Restore, Volume, VolumeError};

use self::plan::{Findings, Plan};
use self::state::{Settings, State, StoppedVolume, has_files, tolerate_zeo_damage};
use crate::advice::{self, LIVE_COPY_ADVICE, SALVAGE_ADVICE, STATE_LOST, STATE_LOST_ADVICE};
use crate::config::{InterfaceName, STANDALONE_CLUSTER, size_from};
use crate::replication::Capabilities;
use crate::state::is_corruption;
use crate::state::recovery::{continues, has_lost_view, refusal};

const SALVAGED_WITH_LOSS: &str = "salvaged, with a new volume ID: approve its forced promotion or, \
    if the node is standalone, restart its clients";
const DAMAGE_REMAINS: &str = "these files cannot be salvaged from this volume; the node serves what \
    is intact (see \"Damaged data\" in docs/reference/zeo-compatibility.md)";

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
    #[arg(long, env = "STANDBY_ZEO_BLOB_DIR", value_name = "DIR")]
    zeo_blob_dir: Option<PathBuf>,

    /// The memory that the salvage must stay within, such as the node's own limit. Default: the
    /// cgroup's limit.
    #[arg(long, env = "STANDBY_MEMORY_LIMIT", value_name = "SIZE",
          value_parser = |text: &str| size_from(text, MEMORY_MIN_BYTES))]
    memory_limit: Option<u64>,

    /// Also salvage a volume that may have lost acknowledged writes. It gets a new ID, so a cluster
    /// continues from it only after a forced promotion.
    #[arg(long)]
    accept_data_loss: bool,

    /// Also salvage an etcd state whose users may be lost, so that it starts without authentication.
    #[arg(long, requires = "accept_data_loss")]
    accept_auth_off: bool,
}

impl RepairOptions {
    /// Runs the salvage, and returns its report. `limit_allocator` gets the memory limit, if there is one.
    pub fn run(
        &self,
        limit_allocator: impl FnOnce(u64) -> io::Result<()>,
    ) -> anyhow::Result<String> {
        let memory_limit = self.memory_limit.or_else(cgroup_memory_limit);
        memory_limit.map_or(Ok(()), limit_allocator)?;
        let settings = Settings::new(self.zeo_blob_dir.clone(), memory_limit);
        let (mut volume, has_identity) =
            Volume::open_for_repair(&self.data_dir).context("--data-dir")?;
        let (found, state) = self.examine(&volume, has_identity, &settings)?;
        let plan = plan::plan(&found, self.claimed().as_ref())?;
        self.check_losses_accepted(&plan, &state)?;
        let has_lost = !plan.losses.is_empty();
        let applied = state.applied;
        let mut report = apply(&mut volume, &settings, &found, plan, state)?;
        if state::request_rebuild(&volume, found.interface, &settings, applied)? {
            report.push("the next start recreates the damaged state from the log".to_owned());
        }
        let remaining = match found.interface {
            InterfaceName::Etcd => Vec::new(),
            InterfaceName::Zeo => tolerate_zeo_damage(&volume, &settings)?,
        };
        if has_lost {
            report.push(SALVAGED_WITH_LOSS.to_owned());
        } else if remaining.is_empty() {
            let outcome = if report.is_empty() {
                "found nothing to salvage"
            } else {
                "salvaged without loss"
            };
            report.push(outcome.to_owned());
        }
        if !remaining.is_empty() {
            for file in remaining {
                report.push(format!("{} is damaged", file.display()));
            }
            report.push(DAMAGE_REMAINS.to_owned());
        }
        Ok(report.join("\n"))
    }

    /// Fails if the plan loses something that the flags do not accept, and names the flags to add.
    fn check_losses_accepted(&self, plan: &Plan, state: &State) -> anyhow::Result<()> {
        let is_accepted =
            self.accept_data_loss && (self.accept_auth_off || !state.may_disable_auth);
        if plan.losses.is_empty() || is_accepted {
            return Ok(());
        }
        let mut losses = plan.losses.join("; ");
        if !state.losses.is_empty() {
            losses = format!("{STATE_LOST}: {losses}");
        }
        let flags = if state.may_disable_auth {
            "--accept-data-loss --accept-auth-off"
        } else {
            "--accept-data-loss"
        };
        bail!(
            "{losses}. Nothing was changed. If no other node has every acknowledged write, repeat this \
             command with {flags}"
        )
    }

    /// The node ID that `--name` and `--volume` give.
    fn claimed(&self) -> Option<NodeId> {
        Some(NodeId {
            name: self.name.clone()?,
            volume: VolumeId(self.volume.clone().filter(|id| !id.is_empty())?),
        })
    }

    /// Finds out what is damaged, and which state and log entries the volume can continue from.
    fn examine(
        &self,
        volume: &Volume,
        has_identity: bool,
        settings: &Settings,
    ) -> anyhow::Result<(Findings, State)> {
        let mut damaged = Vec::new();
        let view = note_damage(volume.load_view(), MetadataFile::View, &mut damaged)?;
        let view = view.map(|stored| stored.view);
        let feed = note_damage(volume.load_feed(), MetadataFile::Feed, &mut damaged)?;
        let restore = note_damage(volume.load_restore(), MetadataFile::Restore, &mut damaged)?;
        let restored_level = match restore {
            Some(Restore::Finished { level, .. }) => level,
            Some(Restore::Unfinished) => {
                bail!("the volume holds an unfinished restore; run that restore again")
            }
            None => 0,
        };
        // The level is stored in the view's file, so it cannot be read if that is damaged.
        let stored_level = if view.is_some() {
            volume.load_level()?
        } else {
            0
        };
        Capabilities::own().check_level(stored_level.max(restored_level))?;

        let identity = volume.identity().clone();
        let recorded = if has_identity {
            let parsed = InterfaceName::from_str(identity.interface_name(), false);
            Some(parsed.map_err(|error| anyhow!("identity: {error}"))?)
        } else {
            None
        };
        let files = interfaces_with_files(volume);
        let interface = plan::interface(&files, recorded, self.interface)?;
        // Only a standalone node can have its blobs outside the volume.
        let cluster = view
            .as_ref()
            .map(|view| &view.cluster_id)
            .or(identity.cluster_id.as_ref());
        if cluster.is_none_or(|cluster| cluster.0 == STANDALONE_CLUSTER) {
            settings.require_blob_dir(&volume.engine_dir())?;
        }

        // Without an identity, only a restore explains a state that has no log.
        let has_served =
            identity.view_stored || view.is_some() || (!has_identity && restore.is_none());
        let log = Log::examine(&volume.log_dir(), has_served)?.recovered();
        let stopped = StoppedVolume {
            volume,
            interface,
            log: &log,
            settings,
        };
        let state = stopped.state()?;
        // A start takes a state beyond its log for an installed snapshot, but only with its view.
        let lacks_view_of_state = !continues(&log, state.applied)
            && has_lost_view(view.as_ref(), state.applied, feed.committed);
        let needs_new_log = state.needs_new_log()
            || lacks_view_of_state
            || refusal(&log, view.as_ref(), state.applied).is_some();
        let salvaged = if needs_new_log {
            // Without a destination, this only finds out which entries the new log would have.
            Some(Log::salvage(
                &volume.log_dir(),
                state.applied,
                state.through,
                None,
            )?)
        } else {
            None
        };
        let is_nothing_left = salvaged.is_some_and(|salvaged| salvaged.last.index == Index(0));
        if is_nothing_left && state.jumps_to.is_none() {
            bail!("{STATE_LOST}; {STATE_LOST_ADVICE}");
        }
        let last_in_log = salvaged.map_or(log.last, |salvaged| salvaged.last);
        let findings = Findings {
            identity,
            has_identity,
            interface,
            view,
            committed: feed.committed,
            damaged,
            last: state.jumps_to.unwrap_or(last_in_log),
            salvaged,
            state_losses: state.losses.clone(),
        };
        Ok((findings, state))
    }
}

fn interfaces_with_files(volume: &Volume) -> Vec<InterfaceName> {
    let dir = volume.engine_dir();
    let all = InterfaceName::value_variants().iter().copied();
    all.filter(|interface| has_files(&dir, *interface))
        .collect()
}

/// Passes on the result of reading `file`. A damaged file is added to `damaged`, and reads as if it
/// were missing.
fn note_damage<T: Default>(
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

/// Makes the changes, and returns a line for each loss and each change.
fn apply(
    volume: &mut Volume,
    settings: &Settings,
    found: &Findings,
    plan: Plan,
    mut state: State,
) -> anyhow::Result<Vec<String>> {
    let has_lost = !plan.losses.is_empty();
    let mut report = plan.losses;
    // The new state and the new log are written first, next to the old ones. Only they need much disk
    // space, so a full disk stops the salvage before anything has been replaced.
    let has_new_engine = state.prepare(volume, settings, &mut report)?;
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
    if state.is_quarantined {
        state::restore_quarantined(volume)?;
        report.push("brought the quarantined state back".to_owned());
    }
    if has_new_engine {
        let kept = state::install_engine(volume, found.interface)?;
        let kept = kept.display();
        report.push(format!("wrote a new engine; the old one is {kept}"));
    }
    // This precedes the log's replacement, after which a repeated salvage would see no loss.
    if has_lost && let Some(kept) = state.keep_dropped(volume, found.interface, settings)? {
        let kept = kept.display();
        report.push(format!(
            "set the records that the node will not use aside in {kept}"
        ));
    }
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

/// Adds advice to an error that stopped a node's start, if the cause is the directory's content.
pub(crate) fn advise(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(VolumeError::IdentityMissing { path, .. }) => {
            anyhow!("{error:#}; {}", advice::for_missing_identity(path))
        }
        Some(VolumeError::Damaged { .. }) => {
            anyhow!("{error:#}; {SALVAGE_ADVICE}. {LIVE_COPY_ADVICE}")
        }
        _ if is_corruption(&error) => {
            anyhow!("{STATE_LOST}: {error:#}; {SALVAGE_ADVICE}. {LIVE_COPY_ADVICE}")
        }
        _ => error,
    }
}
