//! The parts of `bench large` on three nodes. The benchmark acts as the operator, so a failover
//! includes neither detection nor the Kubernetes API, which do not depend on the data's size.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde_json::json;
use standby_testkit::{ClusterSpec, LoopbackCluster};

use super::{Bench, OBJECTS_MIN, node_flags};
use crate::disk::evict;
use crate::generator::Generator;
use crate::{percentile, rounded};
use standby_e2e::limits::BENCH_STEP_TIMEOUT;

/// How long the load runs undisturbed before each failover.
const SETTLE: Duration = Duration::from_secs(3);

/// Three nodes, and which has each role.
pub(super) struct Trio {
    pub cluster: LoopbackCluster,
    pub primary: usize,
    pub standby: usize,
    pub replica: usize,
}

impl Trio {
    /// Repeats a wait for a running node, because the cluster's timeouts suit small data.
    async fn patiently(
        &mut self,
        at: usize,
        wait: impl AsyncFn(&mut LoopbackCluster) -> Result<()>,
    ) -> Result<()> {
        let began = Instant::now();
        loop {
            match wait(&mut self.cluster).await {
                Err(_)
                    if began.elapsed() < BENCH_STEP_TIMEOUT && self.cluster.is_running(at)? => {}
                outcome => return outcome,
            }
        }
    }

    /// Waits until a node has applied what the primary has committed by now.
    async fn catch_up(&mut self, at: usize) -> Result<()> {
        let commit = self.cluster.fresh_report(self.primary).await?.commit_index;
        self.patiently(at, async |cluster| {
            cluster
                .wait(at, "catching up", |report| report.applied_index >= commit)
                .await
                .map(drop)
        })
        .await
    }

    /// Promotes the standby. The replica becomes the standby, and the former primary the replica.
    async fn promote(&mut self) -> Result<()> {
        (self.primary, self.standby, self.replica) = (self.standby, self.replica, self.primary);
        self.cluster.promote(self.primary, true).await?;
        self.cluster.pair_with(self.standby).await?;
        self.cluster.wait_serving(self.primary).await
    }

    /// The names of a node's databases. A resync creates another.
    pub fn databases(&self, at: usize) -> Result<BTreeSet<OsString>> {
        let listing = self.cluster.node(at).data_dir().join("engine").read_dir()?;
        listing.map(|entry| Ok(entry?.file_name())).collect()
    }
}

impl Bench<'_> {
    pub(super) async fn replicated(&mut self, objects: u64) -> Result<()> {
        let flags = node_flags(objects);
        let flags = flags.each_ref().map(String::as_str);
        let spec = ClusterSpec {
            nodes: 3,
            parent: Some(self.directory),
            flags: &flags,
            ..ClusterSpec::default()
        };
        let cluster = LoopbackCluster::start_with(&self.node, spec).await?;
        for node in (0..3).map(|at| cluster.node(at)) {
            self.limit(node.name(), node.pid())?;
        }
        let mut trio = Trio {
            cluster,
            primary: 0,
            standby: 1,
            replica: 2,
        };
        let mut empty = None;
        if self.wants(&["failover"]) {
            let mut mix = self.load_all(&mut trio, OBJECTS_MIN).await?;
            empty = Some(self.failovers(&mut trio, &mut mix).await?);
        }
        let mut mix = self.load_all(&mut trio, objects).await?;
        if let Some(empty) = empty {
            let full = self.failovers(&mut trio, &mut mix).await?;
            let median = |times| percentile(times, 50).context("no failover was run");
            self.results
                .ratios
                .insert("failover".to_owned(), median(&full)? / median(&empty)?);
            self.record(
                "failover",
                objects,
                json!({"emptyMs": empty, "fullMs": full}),
            );
        }
        if self.wants(&["rolling-update"]) {
            self.rolling_update(&mut trio, &mut mix, objects).await?;
        }
        drop(mix);
        Box::pin(self.copies(trio, objects)).await
    }

    /// Writes the objects through the primary, and then starts the load on the HA ports.
    async fn load_all(&self, trio: &mut Trio, objects: u64) -> Result<Generator> {
        drop(
            self.load(&[trio.cluster.client_url(trio.primary)], objects)
                .await?,
        );
        trio.catch_up(trio.standby).await?;
        trio.catch_up(trio.replica).await?;
        self.load(&[0, 1, 2].map(|at| trio.cluster.node(at).ha_url()), objects)
            .await
    }

    /// Starts the stopped replica with a cold cache, and returns the seconds until it has caught up.
    pub(super) async fn start_replica(&self, trio: &mut Trio) -> Result<f64> {
        let at = trio.replica;
        evict(trio.cluster.node(at).data_dir())?;
        let began = Instant::now();
        trio.cluster.launch(at)?;
        self.limit(trio.cluster.node(at).name(), trio.cluster.node(at).pid())?;
        trio.patiently(at, async |cluster| cluster.attach(at).await)
            .await?;
        // The second pass covers what was written during the first.
        for _ in 0..2 {
            trio.catch_up(at).await?;
        }
        Ok(rounded(began.elapsed().as_secs_f64()))
    }

    /// The milliseconds from each SIGKILL of the primary until the next one has acknowledged a put.
    async fn failovers(&self, trio: &mut Trio, mix: &mut Generator) -> Result<Vec<f64>> {
        let mut times = Vec::new();
        for _ in 0..self.options.kills {
            mix.during(SETTLE, async { Ok(()) }).await?;
            let began = Instant::now();
            trio.cluster.kill(trio.primary)?;
            trio.promote().await?;
            trio.cluster
                .client(trio.primary)
                .await
                .put("/registry/probe", "", None)
                .await?;
            times.push(rounded(began.elapsed().as_secs_f64() * 1e3));
            self.start_replica(trio).await?;
        }
        Ok(times)
    }

    /// Restarts the replica, the standby and the primary, each after moving its role away.
    async fn rolling_update(
        &mut self,
        trio: &mut Trio,
        mix: &mut Generator,
        objects: u64,
    ) -> Result<()> {
        let databases = |trio: &Trio| {
            (0..3)
                .map(|at| trio.databases(at))
                .collect::<Result<Vec<_>>>()
        };
        let before = databases(trio)?;
        let mut returns = Vec::new();
        let mut restart = async |trio: &mut Trio| {
            trio.cluster.terminate(trio.replica)?;
            trio.cluster.wait_for_exit(trio.replica)?;
            tokio::time::sleep(self.duration()).await;
            returns.push(self.start_replica(trio).await?);
            anyhow::Ok(())
        };
        let update = Box::pin(async {
            restart(trio).await?;
            std::mem::swap(&mut trio.standby, &mut trio.replica);
            trio.cluster.pair_with(trio.standby).await?;
            restart(trio).await?;
            trio.cluster.step_down(trio.primary).await?;
            trio.promote().await?;
            restart(trio).await
        });
        let writes = mix.during(Duration::ZERO, update).await?;
        let resyncs = before
            .iter()
            .zip(databases(trio)?)
            .filter(|(old, new)| !new.is_subset(old))
            .count();
        self.record(
            "rolling-update",
            objects,
            json!({"resyncs": resyncs, "returnSeconds": returns, "writes": writes}),
        );
        Ok(())
    }
}
