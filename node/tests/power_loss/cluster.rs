//! Two nodes on disks that can lose power, and their writers. Between cuts, one node serves alone.

use std::cell::Cell;
use std::ops::Bound::Unbounded;
use std::ops::RangeInclusive;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use standby_etcd::state::HOT_KEYS_FROM;
use standby_store::engine::{Batch, Engine as _, FjallEngine, FjallOptions};
use standby_testkit::{ClusterSpec, Interface, LoopbackCluster, NodeProcess, Polling};
use tokio::time::{sleep, timeout};

use crate::client::{Client, KEYS};
use crate::disk::Filter;
use crate::mount::Mount;
use crate::writer::Writer;

/// The smallest segments, retention and memory, so that few writes recycle and flush them.
const FLAGS: [&str; 3] = [
    "--log-segment-bytes=4Mi",
    "--log-retain-bytes=1Mi",
    "--memory-limit=128Mi",
];
const WRITERS: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_mins(2);

/// Marks an error as the node's failure to recover, as opposed to the test's failure to run.
#[derive(Debug, thiserror::Error)]
#[error("the node did not recover")]
pub struct NotRecovered;

/// What the writers send.
pub struct Load {
    pub value_bytes: RangeInclusive<usize>,
    /// The chance that a transaction provokes a checkpoint.
    pub checkpoints: f64,
    /// The chance that [`Client::write_unchecked`] follows a transaction.
    pub unchecked: f64,
}

/// Field order matters: the nodes must exit before their disks are unmounted.
pub struct Cluster {
    pub nodes: LoopbackCluster,
    pub mounts: [Mount; 2],
    pub primary: usize,
    /// The highest log index that the stopped node can share with the primary.
    pub stopped_last: u64,
    pub writers: Vec<Writer>,
    /// The highest revision to which a pack was requested.
    pub packed: u64,
    pub checked_values: usize,
    pub random: StdRng,
}

/// Waits for a condition.
pub async fn until(what: &str, holds: impl AsyncFnMut() -> bool) -> Result<()> {
    Polling::new(TIMEOUT, 10).until(what, holds).await
}

impl Load {
    /// Writes until `stop` returns. Each writer then finishes its transaction, unless the power has
    /// failed.
    pub async fn run<T>(
        &self,
        writers: &mut [Writer],
        node: &NodeProcess,
        mount: &Mount,
        stop: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let is_stopped = Cell::new(false);
        let last_error = Cell::new(None);
        let write = async |writer: &mut Writer| {
            let mut client = Client::connect(node, false).await?;
            while !is_stopped.get() {
                if writer.random.random_bool(self.checkpoints) {
                    mount.disk().provoke_checkpoint();
                }
                writer.commit(&mut client, self.value_bytes.clone()).await?;
                if writer.random.random_bool(self.unchecked) {
                    client
                        .write_unchecked(writer.random.random_range(1..1 << 40))
                        .await?;
                }
            }
            anyhow::Ok(())
        };
        let writing = join_all(writers.iter_mut().map(async |writer| {
            // A node that sees little free space refuses writes for a moment.
            while !is_stopped.get()
                && let Err(error) = write(writer).await
            {
                last_error.set(Some(error));
                sleep(RETRY_PAUSE).await;
            }
        }));
        let while_powered = async {
            tokio::select! {
                _ = writing => Ok(()),
                failed = until("the writers", async || mount.has_failed()) => failed,
            }
        };
        let (stopped, written) =
            tokio::join!(stop.inspect(|_| is_stopped.set(true)), while_powered);
        let result = stopped.and_then(|value| written.map(|()| value));
        result.with_context(|| format!("the writers' last error: {:?}", last_error.take()))
    }
}

impl Cluster {
    pub async fn start(
        interface: Interface,
        seed: u64,
        ignored_syncs: Option<Filter>,
    ) -> Result<Self> {
        let mounts = [Mount::new()?, Mount::new()?];
        for mount in &mounts {
            mount.disk().ignored_syncs = ignored_syncs;
        }
        let links = tempfile::tempdir()?;
        let link = links.path().join("volume");
        symlink(mounts[0].volume(), &link)?;
        let spec = ClusterSpec {
            interface,
            nodes: 2,
            flags: &FLAGS,
            restored: Some(&link),
            ..ClusterSpec::default()
        };
        let binary = Path::new(env!("CARGO_BIN_EXE_standby-node"));
        let mut nodes = LoopbackCluster::start_with(binary, spec).await?;
        nodes.go_alone(0).await?;
        nodes.wait_serving(0).await?;
        nodes.kill(1)?;
        std::fs::remove_dir_all(nodes.node(1).data_dir())?;
        symlink(mounts[1].volume(), nodes.node(1).data_dir())?;

        let mut random = StdRng::seed_from_u64(seed);
        let mut writers = Vec::new();
        let mut client = Client::connect(nodes.node(0), false).await?;
        for first in (1..).take(WRITERS) {
            let mut writer = Writer::new((first..=KEYS).step_by(WRITERS), random.random());
            writer.commit(&mut client, 1..=100).await?;
            writers.push(writer);
        }
        client.create_root().await?;
        Ok(Self {
            nodes,
            mounts,
            primary: 0,
            stopped_last: 0,
            writers,
            packed: 0,
            checked_values: 0,
            random,
        })
    }

    /// Durably moves the records of a stopped etcd node into tables, as versions up to 0.9.0 had them.
    pub fn rewrite_in_tables(&self, at: usize) -> Result<()> {
        let engine = FjallEngine::open(
            &self.nodes.node(at).data_dir().join("engine"),
            &FjallOptions::with_hot_keys_from(HOT_KEYS_FROM),
        )?;
        // Without the option for segments, a resync writes tables.
        engine.begin_resync()?;
        for pair in engine.range(Unbounded, Unbounded) {
            let (key, value) = pair?;
            let changes = vec![(key, Some(value))];
            engine.write_resync(Batch { changes })?;
        }
        Ok(engine.finish_resync()?)
    }

    /// Stops a node, and drops some of what it has not synced.
    pub fn cut(&mut self, at: usize) -> Result<()> {
        self.nodes.kill(at)?;
        let mut disk = self.mounts[at].disk();
        eprintln!("node-{at} loses power at {:?}", disk.failed_at);
        disk.power_cycle(&mut self.random);
        Ok(())
    }

    /// Starts a node, and returns once it is up or has exited.
    pub async fn launch(&mut self, at: usize) -> Result<()> {
        let starts = |nodes: &LoopbackCluster| nodes.node(at).log().matches("node started").count();
        let before = starts(&self.nodes);
        let nodes = &mut self.nodes;
        nodes.launch(at)?;
        until("the start", async || {
            starts(nodes) > before || !nodes.is_running(at).unwrap_or(false)
        })
        .await
    }

    /// Starts a node, which must find no damage. A node that found some would recreate its state
    /// from the log, which would hide the damage from the checks.
    pub async fn restart(&mut self, at: usize) -> Result<()> {
        self.launch(at).await?;
        let log = self.nodes.node(at).log();
        let is_damaged =
            log.contains("the state is damaged") || log.contains("cannot become primary");
        ensure!(self.nodes.is_running(at)? && !is_damaged, NotRecovered);
        self.nodes.attach(at).await
    }

    /// Restarts a node as the only copy, and checks it.
    pub async fn recover_alone(&mut self, at: usize) -> Result<()> {
        self.restart(at).await?;
        self.nodes.promote(at, true).await?;
        self.nodes.go_alone(at).await?;
        self.nodes.wait_serving(at).await?;
        self.primary = at;
        self.check(at).await
    }

    /// Checks that a node has all acknowledged writes once it has applied the primary's log.
    pub async fn check(&mut self, at: usize) -> Result<()> {
        let last = self.nodes.fresh_report(self.primary).await?.log_last_index;
        self.nodes
            .wait(at, "the log applied", |report| report.applied_index >= last)
            .await?;
        let node = self.nodes.node(at);
        let packed = self.packed;
        let checks = self.writers.iter_mut().map(async |writer| {
            let mut client = Client::connect(node, true).await?;
            writer
                .check(&mut client, packed)
                .await
                .context(NotRecovered)
        });
        let counts = timeout(TIMEOUT, try_join_all(checks)).await??;
        self.checked_values += counts.iter().sum::<usize>();
        Ok(())
    }
}
