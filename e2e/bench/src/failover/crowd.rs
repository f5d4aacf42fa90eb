//! `bench failover --clients`: the time until each of thousands of clients has written its key after a
//! fault, and seen that in its watch. Watches never move back, so each fault gets new clients.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde::Serialize;
use tokio::time::sleep;

use super::Options;
use crate::save;
use crate::stores::{Comparison, Fault, RECOMMENDED_MILLICORES, SPARED, Store, StoreName};
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::host::Host;
use standby_e2e::faults::busy_neighbor;
use standby_e2e::load::watchers::Watchers;
use standby_e2e::progress::Progress;

/// About as long as a kubelet takes to restart a container.
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// Reads count as spread over three servers if none answers more than this.
const SPREAD_PERCENT: usize = 34;
const SPREAD_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(clap::Args)]
pub(super) struct CrowdOptions {
    /// In place of the cases, measure with these numbers of watching clients (comma-separated).
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', conflicts_with_all = ["only", "figure"],
          value_parser = clap::value_parser!(u16).range(1..=20_000))]
    pub clients: Vec<u16>,
    /// The stores for --clients (comma-separated).
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        default_value = "member-ports,relay,etcd",
        requires = "clients"
    )]
    stores: Vec<StoreName>,
    /// The faults for --clients (comma-separated). Default: all.
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        requires = "clients"
    )]
    faults: Vec<Fault>,
    /// With --clients, a neighbor uses all CPUs of the clients' host from just before each fault.
    #[arg(long, requires = "clients")]
    neighbor: bool,
    /// With --clients, the CPU request of each node and member. A relay gets half of it.
    #[arg(long, value_name = "MILLICORES", default_value_t = RECOMMENDED_MILLICORES, requires = "clients")]
    cpu_request: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    store: StoreName,
    clients: u16,
    fault: Fault,
    /// From the fault until every client has seen its write. A rolling update has a steady load instead.
    all_back_ms: Option<u128>,
    failed_requests: usize,
    /// After a rolling update, the share of reads that the busiest server answers.
    busiest_percent: Option<usize>,
}

struct Bench<'a> {
    options: &'a Options,
    neighbor: Option<Host>,
    kills: usize,
    progress: &'a Progress,
    runs: Vec<Run>,
}

pub(super) async fn run(
    number: u8,
    kills: usize,
    options: &Options,
    json: Option<&Path>,
) -> Result<()> {
    let progress = &Progress::new();
    let cluster = Cluster::attach_or_up(number, progress).await?;
    let mut bench = Bench {
        options,
        neighbor: options.crowd.neighbor.then(|| cluster.host(SPARED)),
        kills,
        progress,
        runs: Vec::new(),
    };
    let profile = crate::profile(options.fast);
    let outcome = bench
        .compare(&cluster, &options.crowd.stores, profile, progress)
        .await;
    save(&serde_json::json!({"runs": bench.runs}), json)?;
    outcome
}

impl Comparison for Bench<'_> {
    fn cpu_request(&self) -> usize {
        self.options.crowd.cpu_request
    }

    async fn measure(&mut self, name: StoreName, store: &mut impl Store) -> Result<()> {
        let CrowdOptions {
            clients, faults, ..
        } = &self.options.crowd;
        let faults = if faults.is_empty() {
            &Fault::ALL[..]
        } else {
            faults
        };
        for &count in clients {
            for &fault in (0..self.kills).flat_map(|_| faults) {
                let run = Box::pin(self.inject(name, store, fault, count)).await;
                let run = run.with_context(|| format!("{fault} on {name}"))?;
                self.progress.println(&serde_json::to_string(&run)?);
                self.runs.push(run);
                store.heal().await?;
            }
        }
        Ok(())
    }
}

impl Bench<'_> {
    async fn inject(
        &self,
        name: StoreName,
        store: &mut impl Store,
        fault: Fault,
        clients: u16,
    ) -> Result<Run> {
        store.prepare(fault).await?;
        let (application, endpoints) = store.application().await?;
        let deadline = Duration::from_millis(self.options.deadline_ms);
        let mut watchers =
            Watchers::start(application, &endpoints, clients.into(), deadline).await?;
        wait_until_spread(&mut watchers, &endpoints).await?;
        let _neighbor = self.neighbor.map(busy_neighbor).transpose()?;
        let mut run = Run {
            store: name,
            clients,
            fault,
            all_back_ms: None,
            failed_requests: 0,
            busiest_percent: None,
        };
        if fault == Fault::RollingUpdate {
            let (updated, failed) = watchers.write_during(store.inject(fault)).await?;
            updated?;
            if failed > 0 {
                self.progress.println(&watchers.log());
            }
            run.failed_requests = failed;
            run.busiest_percent = Some(wait_until_spread(&mut watchers, &endpoints).await?);
            // Every watch must still work.
            watchers.write().await?;
            return Ok(run);
        }
        let began = store.inject(fault).await?;
        let write = async {
            run.failed_requests = watchers.write().await?;
            run.all_back_ms = Some(began.elapsed().as_millis());
            anyhow::Ok(())
        };
        let restart = async {
            if fault == Fault::PrimaryKilled {
                sleep(RESTART_AFTER).await;
                store.restart()?;
            }
            Ok(())
        };
        tokio::try_join!(write, restart)?;
        Ok(run)
    }
}

/// Gives clients time to connect to all their endpoints, and returns the busiest server's share of reads.
async fn wait_until_spread(watchers: &mut Watchers, endpoints: &[String]) -> Result<usize> {
    let began = Instant::now();
    loop {
        let percent = watchers.busiest_percent().await?;
        if endpoints.len() == 1 || percent <= SPREAD_PERCENT || began.elapsed() >= SPREAD_TIMEOUT {
            return Ok(percent);
        }
        sleep(Duration::from_secs(1)).await;
    }
}
