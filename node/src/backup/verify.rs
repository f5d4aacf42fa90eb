//! The `verify` command (B6). Equal digests prove both base backups, the log between them, the keys,
//! and that applying is deterministic. It needs space for one state at a time.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use standby_archive::replay::{machine_error, replay_log, restore_base};
use standby_archive::{Archive, Error, Result, Store, StoreOptions, rfc3339, target};
use standby_control::archive::{DIGEST_MISMATCH, VERIFIED, WRONG_KEY};
use standby_interface::{Interface, StateMachine as _, cgroup_memory_limit};
use standby_store::volume::Volume;
use tempfile::TempDir;

use super::outcome::{Outcome, Reached};
use super::state::{describe_mark, open_state, open_volume, volume_error};
use super::{Encryption, block_on, open_source, start_logging, warnings};
use crate::config::InterfaceName;
use crate::interfaces::{Etcd, EtcdOptions, Zeo, ZeoOptions};
use crate::logging::Logging;

/// The flags of `verify`.
#[derive(Debug, Args)]
#[group(id = "verify")]
pub struct Options {
    /// A directory with space for one copy of the data. It is left as it was.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,

    /// The client protocol of the data.
    #[arg(long, value_enum, default_value_t = InterfaceName::Etcd)]
    interface: InterfaceName,

    /// The cluster whose archive to verify. Default: the only one at --url that no other cluster has
    /// replaced.
    #[arg(long, value_name = "ID")]
    source_cluster_id: Option<String>,

    #[command(flatten)]
    encryption: Encryption,

    /// Also write the result to this file, as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) termination_log: Option<PathBuf>,

    #[command(flatten)]
    store: StoreOptions,
    #[command(flatten)]
    logging: Logging,
}

pub(crate) fn run(options: &Options) -> Result<Outcome> {
    start_logging(
        &options.logging,
        options.source_cluster_id.as_deref(),
        "verify",
    )?;
    let memory_limit = cgroup_memory_limit();
    let etcd = EtcdOptions {
        memory_limit,
        ..EtcdOptions::default()
    };
    let zeo = ZeoOptions {
        memory_limit,
        ..ZeoOptions::default()
    };

    match options.interface {
        InterfaceName::Etcd => block_on(verify::<Etcd>(options, &etcd)),
        InterfaceName::Zeo => block_on(verify::<Zeo>(options, &zeo)),
    }
}

/// An empty state, which is removed on drop. The fields are dropped in this order.
struct Scratch<I: Interface> {
    machine: I::Machine,
    _volume: Volume,
    _dir: TempDir,
}

impl<I: Interface> Scratch<I> {
    fn create(parent: &Path, flags: &I::Options) -> Result<Self> {
        std::fs::create_dir_all(parent).map_err(volume_error)?;
        let dir = tempfile::tempdir_in(parent).map_err(volume_error)?;
        let volume = open_volume::<I>(dir.path(), "verify")?;
        Ok(Self {
            machine: open_state::<I>(&volume, flags)?.1,
            _volume: volume,
            _dir: dir,
        })
    }

    /// The digest of the state that `plan` restores.
    async fn replay(mut self, archive: &Archive, plan: &target::Plan) -> Result<u64> {
        restore_base(archive, plan.base, &mut self.machine).await?;
        replay_log(archive, plan, &mut self.machine).await?;
        self.digest()
    }

    fn digest(&mut self) -> Result<u64> {
        self.machine.digest().map_err(|error| machine_error(&error))
    }
}

async fn verify<I: Interface>(options: &Options, flags: &I::Options) -> Result<Outcome> {
    let store = Store::open(&options.store)?;
    let named = options.source_cluster_id.as_deref();
    let strict = options.encryption.is_required(&options.store);
    let (archive, _) = open_source(store, named, None, I::NAME, strict).await?;
    let mut catalog = archive.catalog().await?;
    let (latest, earlier) = target::verification(&catalog)?;
    let mut replayed = None;
    if let Some(plan) = &earlier {
        match Scratch::<I>::create(&options.data_dir, flags)?
            .replay(&archive, plan)
            .await
        {
            // The newest base backup may have been taken because the keys had changed.
            Err(error) if error.reason == WRONG_KEY => {
                catalog
                    .history_mut(plan.base.history)
                    .mark_damaged(plan.base, error);
            }
            digest => replayed = Some((plan.base.id, digest?)),
        }
    }

    let base = latest.base;
    let started = Instant::now();
    let mut state = Scratch::<I>::create(&options.data_dir, flags)?;
    restore_base(&archive, base, &mut state.machine).await?;
    let digest = state.digest()?;
    if let Some((earlier, _)) = replayed.filter(|(_, replayed)| *replayed != digest) {
        let message = format!(
            "replaying the log on the base backup {earlier} gives other data than the base backup \
             {} holds",
            base.id
        );
        return Err(Error::new(DIGEST_MISMATCH, message));
    }
    replay_log(&archive, &latest, &mut state.machine).await?;
    let reached = Reached {
        index: state.machine.applied().index.0,
        mark: state.machine.mark(),
        duration_ms: started.elapsed().as_millis().try_into().unwrap_or(u64::MAX),
    };
    let compared = match replayed {
        Some(_) => "it equals a replay from the one before",
        None => "the log connects it to no earlier one to compare it with",
    };
    let message = format!(
        "restored the base backup of {} and the log up to {} in {} ms; {compared}{}",
        rfc3339(base.unix_ms()),
        describe_mark(I::NAME, reached.mark),
        reached.duration_ms,
        warnings(&catalog)
    );
    archive.mark_verified(&base, message.clone()).await?;
    Ok(Outcome {
        reason: VERIFIED,
        message,
        cluster_id: Some(archive.cluster_id().to_owned()),
        reached: Some(reached),
        ..Outcome::default()
    })
}
