//! The parts of `bench large` that measure the latency of writes in the Kubernetes mix.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use etcd_client::{CompactionOptions, GetOptions};

use super::results::{Figures, figures};
use super::standby::Trio;
use super::store::{QUIET_SECONDS, Store};
use super::{Bench, Part};
use crate::disk::{evict, megabytes};
use crate::generator::{Generator, Window};

/// A shorter rewrite would overlap too few writes for a 99th percentile.
const WINDOW_MIN: Duration = Duration::from_secs(2);

/// The figures of `work`, and of the writes while it runs, or for `at_least` that long.
async fn during(
    mix: &mut Generator,
    at_least: Duration,
    work: impl Future<Output = Result<Figures>>,
) -> Result<Figures> {
    let mut all = Figures::new();
    let window = mix.during(at_least, async {
        all = work.await?;
        Ok(())
    });
    let writes: Figures = serde_json::from_value(serde_json::to_value(window.await?)?)?;
    all.extend(figures(
        writes.iter().map(|(name, value)| (&**name, *value)),
    ));
    Ok(all)
}

/// Compacts the history before `revision`. The primary answers once it has deleted the versions, but the other
/// nodes may take longer, and Standby then rewrites its files. The writes of the quiet seconds that show the
/// end count too.
async fn compact(store: &impl Store, revision: i64) -> Result<Figures> {
    let primary = store.node(store.primary().await?);
    let mut client = primary.client().await?;
    let oldest = GetOptions::new().with_revision(1);
    let history = client.get("any", Some(oldest)).await;
    history.context("reading the oldest revision before the compaction")?;
    let began = Instant::now();
    let physical = CompactionOptions::new().with_physical();
    client.compact(revision, Some(physical)).await?;
    let answered = began.elapsed();
    store.settle().await?;
    let seconds = began.elapsed().as_secs_f64() - f64::from(QUIET_SECONDS);
    let status = primary.status().await?;
    let in_use = status.raft_used_db_size();
    Ok(figures([
        ("seconds", seconds),
        ("answerSeconds", answered.as_secs_f64()),
        ("databaseMb", megabytes(status.db_size().unsigned_abs())),
        ("inUseMb", megabytes(in_use.unsigned_abs())),
    ]))
}

impl Bench<'_> {
    /// Starts the mix, which counts failed writes and goes on.
    async fn load(&self, endpoints: &str) -> Result<Generator> {
        let step = self.progress.step("starting the load");
        let flags = [
            format!("-rate={}", self.options.rate),
            "-failover".to_owned(),
        ];
        let mix = Generator::kubernetes(self.programs, endpoints, self.objects, &flags).await?;
        step.done();
        Ok(mix)
    }

    /// Measures the steady load on the primary, which the other parts are compared with, and then those.
    pub(super) async fn latencies(&self, store: &impl Store, reclaims: bool) -> Result<()> {
        let compacts = self.wants(Part::Compaction) || reclaims;
        if !compacts && !self.wants(Part::Latency) {
            return Ok(());
        }
        let primary = store.node(store.primary().await?);
        let mut client = primary.client().await?;
        let mut mix = self.load(&primary.url).await?;
        let steady = during(&mut mix, self.duration(), async { Ok(Figures::new()) });
        self.measure(Part::Latency, steady).await?;
        if compacts {
            let watched = mix.ask::<Window>().await?.watched_revision;
            let compaction = Box::pin(compact(store, watched));
            self.measure(Part::Compaction, during(&mut mix, WINDOW_MIN, compaction))
                .await?;
        }
        if reclaims {
            let rewrite = async {
                client.defragment().await?;
                Ok(Figures::new())
            };
            self.measure(Part::Reclaim, during(&mut mix, WINDOW_MIN, rewrite))
                .await?;
        }
        self.expect_objects(&primary).await
    }

    /// Restarts the replica, the standby and the primary, each after moving its role away.
    pub(super) async fn rolling_update(&self, trio: &mut Trio) -> Result<()> {
        let urls = trio.nodes().into_iter().map(|node| node.forwarding_url);
        let mut mix = self.load(&urls.collect::<Vec<_>>().join(",")).await?;
        let update = async {
            let mut returns = vec![self.restart_replica(trio).await?];
            trio.swap_followers().await?;
            returns.push(self.restart_replica(trio).await?);
            trio.switch_over().await?;
            returns.push(self.restart_replica(trio).await?);
            let slowest = returns.iter().map(|(seconds, _)| *seconds);
            let resyncs = returns.iter().filter(|(_, resynced)| *resynced).count();
            Ok(figures([
                ("maxReturnSeconds", slowest.fold(0.0, f64::max)),
                ("resyncs", resyncs as f64),
            ]))
        };
        let update = during(&mut mix, Duration::ZERO, Box::pin(update));
        self.measure(Part::RollingUpdate, update).await
    }

    /// Returns the seconds from a start with a cold cache until it has caught up, and whether it resynced.
    async fn restart_replica(&self, trio: &mut Trio) -> Result<(f64, bool)> {
        let at = trio.replica;
        let databases = trio.replica_databases()?;
        trio.cluster.terminate(at)?;
        trio.cluster.wait_for_exit(at)?;
        tokio::time::sleep(self.duration()).await;
        evict(&trio.node(at).data_dir)?;
        let began = Instant::now();
        self.start_node(trio, at, 0).await?;
        // The second pass covers what was written during the first.
        for _ in 0..2 {
            trio.catch_up().await?;
        }
        let seconds = began.elapsed().as_secs_f64();
        Ok((seconds, !trio.replica_databases()?.is_subset(&databases)))
    }
}
