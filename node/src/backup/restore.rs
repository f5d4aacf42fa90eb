//! The `restore` command. The volume is marked as unfinished first and as restored last, and a node
//! refuses to start in between, so a failed restore is never served.

mod archived;
mod options;

use std::path::Path;

use standby_archive::replay::machine_error;
use standby_archive::{Catalog, Error, Result, Store, target};
use standby_control::archive::{
    ARCHIVE_IN_USE, INVALID_SNAPSHOT, NO_ARCHIVE, RESTORED, VOLUME_ERROR,
};
use standby_core::{ClusterId, Epoch, Index, Position};
use standby_interface::{Interface, Jump, MachineError, Rebase, StateMachine};
use standby_store::engine::FjallEngine;
use standby_store::volume::{Restore, Volume};

pub use self::options::Options;
use self::options::Revisions;
use super::outcome::{Outcome, Reached, describe_last_write};
use super::state::{describe_mark, open_state, open_volume, volume_error};
use super::{block_on, snapshot, start_logging};
use crate::config::InterfaceName;
use crate::interfaces::{Etcd, EtcdOptions, Zeo};
use crate::replication::unix_ms;

/// The downloaded etcd snapshot, in the data directory.
const SNAPSHOT_FILE: &str = "snapshot.download";
/// The start of 2026, from which the jump grows if it is unknown when the source began.
const JUMP_ORIGIN_MS: u64 = 1_767_225_600_000;

/// What a state was filled from.
struct Filled {
    cluster_id: Option<String>,
    description: String,
    warnings: String,
    jump: Jump,
    /// Of what was copied, or of an older state of the source.
    fingerprint: String,
    last_write_ms: Option<u64>,
}

/// How an attempt to fill a state has ended.
enum Attempt<M> {
    Filled(M, Box<Filled>),
    /// The cluster with this ID still writes the archive.
    InUse(String),
}

pub(crate) fn run(options: &Options) -> Result<Outcome> {
    start_logging(
        &options.logging,
        options.cluster_id.as_deref(),
        &options.name,
    )?;
    options.check()?;
    let etcd = &options.etcd();
    let zeo = &options.zeo();
    match options.interface {
        InterfaceName::Etcd => block_on(restore::<Etcd>(options, etcd, async |volume| {
            if options.source.is_given() {
                copy_running(options, volume, etcd).await
            } else {
                fill::<Etcd>(options, volume, etcd).await
            }
        })),
        InterfaceName::Zeo => block_on(restore::<Zeo>(options, zeo, async |volume| {
            fill::<Zeo>(options, volume, zeo).await
        })),
    }
}

async fn restore<I: Interface>(
    options: &Options,
    flags: &I::Options,
    fill: impl AsyncFnOnce(&Volume) -> Result<Attempt<I::Machine>>,
) -> Result<Outcome> {
    let started_ms = unix_ms();
    let checked = options.file_system.check(&options.data_dir);
    checked.map_err(volume_error)?;
    let mut volume = open_volume::<I>(&options.data_dir, &options.name)?;
    if let Some(id) = &options.cluster_id {
        volume.bind(&ClusterId(id.clone())).map_err(volume_error)?;
    }
    if is_used::<I>(&volume, flags)? {
        return leave_untouched(options, &volume);
    }
    volume
        .store_restore(&Restore::Unfinished)
        .map_err(volume_error)?;
    if options.if_present {
        let store = Store::open(&options.store)?;
        if !standby_archive::has_archive(&store).await? {
            leave_empty(&mut volume)?;
            return Ok(Outcome {
                reason: NO_ARCHIVE,
                message: format!("{store} holds no archive, so nothing was restored"),
                ..Outcome::default()
            });
        }
    }
    let (mut machine, filled) = match fill(&volume).await? {
        Attempt::Filled(machine, filled) => (machine, *filled),
        Attempt::InUse(id) => {
            leave_empty(&mut volume)?;
            return Ok(Outcome {
                reason: ARCHIVE_IN_USE,
                message: format!(
                    "the cluster {id} still writes its archive, so nothing was restored"
                ),
                cluster_id: Some(id),
                ..Outcome::default()
            });
        }
    };
    let index = machine.applied().index;
    let mark = machine.mark();
    let rebase = Rebase {
        position: new_position(index),
        jump: (options.revisions == Revisions::Jump).then_some(filled.jump),
    };
    machine
        .rebase(rebase)
        .map_err(|error| machine_error(&error))?;
    let finished = Restore::Finished {
        level: options.level(),
        source: filled.cluster_id.clone(),
        mark: Some(machine.mark()),
        fingerprint: Some(filled.fingerprint.clone()),
        last_write_ms: filled.last_write_ms,
    };
    volume.store_restore(&finished).map_err(volume_error)?;
    let continues = describe_mark(I::NAME, machine.mark());
    let continues = (machine.mark() != mark).then(|| format!("; it continues from {continues}"));
    let restored = describe_mark(I::NAME, mark);
    let continues = continues.unwrap_or_default();
    let last_write = describe_last_write(filled.last_write_ms);
    Ok(Outcome {
        reason: RESTORED,
        message: format!(
            "restored {restored} from {}; {last_write}{continues}{}",
            filled.description, filled.warnings
        ),
        cluster_id: filled.cluster_id,
        reached: Some(Reached {
            index: index.0,
            mark,
            duration_ms: unix_ms().saturating_sub(started_ms),
        }),
        source: Some(filled.fingerprint),
        last_write_ms: filled.last_write_ms,
        survey: None,
    })
}

/// The epoch is below that of any view. The index keeps those that the state refers to in the past,
/// and is partly random, because two restores give different states and must not share a position (V6).
fn new_position(applied: Index) -> Position {
    let (_, random) = uuid::Uuid::new_v4().as_u64_pair();
    Position::new(Epoch(0), Index(applied.0 + 1 + (random & 0xffff)))
}

/// Whether the volume holds anything but an unfinished restore.
fn is_used<I: Interface>(volume: &Volume, flags: &I::Options) -> Result<bool> {
    let is_fed = volume
        .load_feed()
        .map_err(volume_error)?
        .committed
        .is_some();
    Ok(match volume.load_restore().map_err(volume_error)? {
        _ if volume.identity().view_stored || is_fed => true,
        Some(restore) => restore != Restore::Unfinished,
        None if !volume.engine_dir().exists() => false,
        None => open_state::<I>(volume, flags)?.1.applied() != Position::START,
    })
}

fn leave_untouched(options: &Options, volume: &Volume) -> Result<Outcome> {
    let message = format!("{} already holds a database", options.data_dir.display());
    if !options.if_empty {
        let message = format!("--data-dir {message}; restore into an empty directory");
        return Err(Error::new(VOLUME_ERROR, message));
    }
    let outcome = Outcome {
        reason: RESTORED,
        message,
        ..Outcome::default()
    };
    Ok(match volume.load_restore().map_err(volume_error)? {
        Some(Restore::Finished {
            source,
            fingerprint,
            last_write_ms,
            ..
        }) => Outcome {
            message: format!(
                "{} from a restore; {}",
                outcome.message,
                describe_last_write(last_write_ms)
            ),
            cluster_id: source,
            source: fingerprint,
            last_write_ms,
            ..outcome
        },
        _ => outcome,
    })
}

/// Removes what an earlier attempt has left, so that a node starts on the volume with an empty database.
fn leave_empty(volume: &mut Volume) -> Result<()> {
    FjallEngine::destroy(&volume.engine_dir()).map_err(volume_error)?;
    volume.remove_restore().map_err(volume_error)
}

/// Discards what an earlier attempt has left.
fn empty_state<I: Interface>(volume: &Volume, flags: &I::Options) -> Result<(I, I::Machine)> {
    FjallEngine::destroy(&volume.engine_dir()).map_err(volume_error)?;
    open_state::<I>(volume, flags)
}

/// Fills a state from a snapshot file or an archive.
async fn fill<I: Interface>(
    options: &Options,
    volume: &Volume,
    flags: &I::Options,
) -> Result<Attempt<I::Machine>> {
    let Some(path) = &options.etcd_snapshot else {
        return archived::fill::<I>(options, volume, flags).await;
    };
    let (interface, mut machine) = empty_state::<I>(volume, flags)?;
    let filled = import(options, path, &interface, &mut machine).await?;
    Ok(Attempt::Filled(machine, Box::new(filled)))
}

/// Fills a state from a running etcd.
async fn copy_running(
    options: &Options,
    volume: &Volume,
    flags: &EtcdOptions,
) -> Result<Attempt<<Etcd as Interface>::Machine>> {
    let (etcd, mut machine) = empty_state::<Etcd>(volume, flags)?;
    let bootstrap = standby_mirror::Bootstrap {
        source: &options.source,
        dir: &options.data_dir,
        reserve_bytes: crate::disk_watch::reserve_bytes,
        follows: options.follow,
        jumps: options.revisions == Revisions::Jump,
        omissions: options.omissions,
    };
    let copied = bootstrap.run(&etcd, &mut machine).await?;
    let filled = Filled {
        cluster_id: None,
        description: copied.description,
        warnings: copied.warnings,
        fingerprint: copied.fingerprint,
        last_write_ms: None,
        jump: target::jump(&Catalog::default(), JUMP_ORIGIN_MS, unix_ms()),
    };
    Ok(Attempt::Filled(machine, Box::new(filled)))
}

async fn import<I: Interface>(
    options: &Options,
    path: &str,
    interface: &I,
    machine: &mut I::Machine,
) -> Result<Filled> {
    // This comes first, so that a snapshot that is replaced meanwhile counts as a newer one.
    let fingerprint = snapshot::fingerprint(&options.store, path).await?;
    let download = options.data_dir.join(SNAPSHOT_FILE);
    let mut file = Path::new(path);
    if options.store.url.is_some() {
        let store = Store::open(&options.store)?;
        tracing::info!(path, "downloading the etcd snapshot");
        let mut out = std::fs::File::create(&download).map_err(volume_error)?;
        store
            .download(path.trim_start_matches('/'), &mut out)
            .await?;
        file = &download;
    }
    let imported = interface.import(machine, file, !options.skip_hash_check);
    if options.store.url.is_some() {
        std::fs::remove_file(file).map_err(volume_error)?;
    }
    imported.map_err(|error| match error {
        MachineError::Undecodable { what, .. } => {
            Error::new(INVALID_SNAPSHOT, format!("{path}: {what}"))
        }
        error => machine_error(&error),
    })?;
    Ok(Filled {
        cluster_id: None,
        description: format!("the etcd snapshot {path}"),
        warnings: String::new(),
        fingerprint,
        last_write_ms: None,
        jump: target::jump(&Catalog::default(), JUMP_ORIGIN_MS, unix_ms()),
    })
}
