//! The parts of `bench large` that lose a node: a start, a failover and a resync. No load runs meanwhile,
//! because a member of etcd that misses 5,000 writes needs a snapshot, and disk space for another copy.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use etcd_client::Client;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

use super::results::{Figures, figures};
use super::store::{Replicated, Store, revision};
use super::usage::Sample;
use super::{Bench, Part};
use crate::disk::{evict, megabytes};
use crate::percentile;

const PROBE_KEY: &str = "/registry/probe";
/// A new put starts this often during a failover, because one that went to the dead primary may hang.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// The pause between the puts during a resync.
const TRICKLE_INTERVAL: Duration = Duration::from_millis(200);
/// How long all three nodes run before each failover.
const UNDISTURBED: Duration = Duration::from_secs(3);
/// The longest write gap, which also bounds the puts in flight.
const GAP_TIMEOUT: Duration = Duration::from_mins(1);

impl Bench<'_> {
    pub(super) async fn recoveries(&self, store: &mut impl Replicated) -> Result<()> {
        if self.wants(Part::Start) {
            let at = store.spare().await?;
            self.cold_start(store, at).await?;
        }
        if self.wants(Part::Failover) {
            self.measure(Part::Failover, self.failovers(store)).await?;
        }
        if self.wants(Part::Resync) {
            self.resync(store).await?;
        }
        Ok(())
    }

    async fn resync(&self, store: &mut impl Replicated) -> Result<()> {
        let at = store.spare().await?;
        let mut client = store.primary_client().await?;
        let wanted = revision(&mut client).await?;
        store.discard(at).await?;
        evict(self.directory.path())?;
        // A member of etcd that has applied a snapshot does not become ready before it applies another entry.
        let trickle = async {
            loop {
                sleep(TRICKLE_INTERVAL).await;
                // A put that fails is made up for by the next.
                let _ = client.put(PROBE_KEY, "", None).await;
            }
        };
        tokio::select! {
            outcome = self.measure(Part::Resync, self.start_node(store, at, wanted)) => outcome?,
            () = trickle => {}
        }
        self.expect_objects(&store.node(at)).await
    }

    pub(super) async fn cold_start(&self, store: &mut impl Store, at: usize) -> Result<()> {
        let node = store.node(at);
        let wanted = revision(&mut node.client().await?).await?;
        store.kill(at).await?;
        evict(&node.data_dir)?;
        self.measure(Part::Start, self.start_node(store, at, wanted))
            .await?;
        self.expect_objects(&node).await
    }

    /// Starts a node, waits until it serves the revision `wanted`, and returns its memory then.
    pub(super) async fn start_node(
        &self,
        store: &mut impl Store,
        at: usize,
        wanted: i64,
    ) -> Result<Figures> {
        store.launch(at)?;
        let node = store.node(at);
        self.track(&node.name, node.pid)?;
        store.attach(at).await?;
        store.await_revision(at, wanted).await?;
        let sample = node.pid.and_then(Sample::of).context("the node exited")?;
        let memory = megabytes(sample.anonymous_bytes);
        Ok(figures([("nodeMemoryMb", memory)]))
    }

    async fn failovers(&self, store: &mut impl Replicated) -> Result<Figures> {
        let mut gaps_ms = Vec::new();
        for _ in 0..self.options.kills {
            sleep(UNDISTURBED).await;
            let at = store.primary().await?;
            let mut nodes = store.nodes();
            let pid = nodes.remove(at).pid;
            let pid = pid.and_then(|pid| Pid::from_raw(pid.cast_signed()));
            let mut survivors = Vec::new();
            for node in nodes {
                let mut client = Client::connect([node.forwarding_url], None).await?;
                client.put(PROBE_KEY, "", None).await?;
                survivors.push(client);
            }
            let began = Instant::now();
            kill_process(pid.context("the primary is not running")?, Signal::KILL)?;
            let gap = async {
                let written = timeout(GAP_TIMEOUT, first_write(&survivors)).await;
                written.context("waiting for a write after the failover")?;
                Ok(began.elapsed())
            };
            let (gap, ()) = tokio::try_join!(gap, store.fail_over(at))?;
            gaps_ms.push(gap.as_secs_f64() * 1e3);
            self.start_node(store, at, 0).await?;
            store.catch_up().await?;
        }
        let rank = |percent| percentile(&gaps_ms, percent).context("no failover was run");
        Ok(figures([("gapMs", rank(50)?), ("maxGapMs", rank(100)?)]))
    }
}

/// Starts puts through the clients in turn, until one is acknowledged.
async fn first_write(clients: &[Client]) {
    let mut puts = FuturesUnordered::new();
    for client in clients.iter().cycle() {
        let mut kv = client.kv_client();
        puts.push(async move { kv.put(PROBE_KEY, "", None).await });
        let acknowledged = puts.by_ref().any(async |put| put.is_ok());
        let pause = sleep(PROBE_INTERVAL);
        if timeout(PROBE_INTERVAL, acknowledged).await == Ok(true) {
            return;
        }
        pause.await;
    }
}
