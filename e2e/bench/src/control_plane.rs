//! `bench control-plane`: runs a Kubernetes control plane under churn on each store, measures what
//! the store costs, and then what each fault does to the API's clients.

mod clients;
mod components;
mod cost;
mod results;
mod stores;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;
use tokio::time::sleep_until;

use self::clients::Clients;
use self::components::ControlPlane;
use self::results::{Outcome, Results};
use self::stores::{Fault, StandbyStore, Store, StoreName};
use crate::members::Members;
use crate::{existing_file, parse_output_path, save};
use standby_e2e::cluster::Cluster;
use standby_e2e::operator;
use standby_e2e::progress::Progress;

const OPERATORS: u8 = 2;
/// A host stays silent for at least this long, which is beyond the 10 s after which a controller
/// gives up its lease.
const SILENCE: Duration = Duration::from_secs(12);

/// The options of `bench control-plane`.
#[derive(clap::Args)]
pub struct Options {
    /// Measure only these stores (comma-separated).
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<StoreName>,
    /// How many times to inject each fault.
    #[arg(long, default_value_t = 5)]
    kills: usize,
    /// The duration of the measurement without faults.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// The number of simulated hosts.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    nodes: u32,
    /// The number of pods, rounded up to hundreds.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..=50_000))]
    pods: u32,
    /// The pods that are replaced per second.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    churn: u32,
    /// Use the quickly compiling images of the e2e tests instead of release builds.
    #[arg(long)]
    fast: bool,
    /// Write a chart to this file as SVG.
    #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
    figure: Option<PathBuf>,
    /// Measure nothing, and combine the JSON of earlier runs. May be repeated.
    #[arg(long, value_name = "FILE", conflicts_with = "only", value_parser = existing_file)]
    from: Vec<PathBuf>,
}

struct Bench<'a> {
    options: &'a Options,
    cluster: &'a Cluster,
    progress: &'a Progress,
    results: &'a mut Results,
}

/// Measures the selected stores. After an error, the results so far are saved.
pub async fn run(options: &Options, number: u8, json: Option<&Path>) -> Result<()> {
    let progress = Progress::new();
    let mut results = Results::read(&options.from)?;
    let mut outcome = Ok(());
    if options.from.is_empty() {
        let cluster = Cluster::attach_or_up(number, &progress).await?;
        let mut bench = Bench {
            options,
            cluster: &cluster,
            progress: &progress,
            results: &mut results,
        };
        outcome = Box::pin(bench.measure_stores()).await;
    }
    results.summarize();
    for line in results.lines() {
        progress.println(&line);
    }
    save(&results, json)?;
    outcome?;
    if let Some(file) = &options.figure {
        let written = std::fs::write(file, results.draw());
        written.with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

impl Bench<'_> {
    async fn measure_stores(&mut self) -> Result<()> {
        let cluster = self.cluster;
        let only = &self.options.only;
        let mut names = StoreName::value_variants().to_vec();
        names.retain(|name| only.is_empty() || only.contains(name));
        if names != [StoreName::Etcd] {
            let profile = crate::profile(self.options.fast);
            operator::install(cluster, OPERATORS, profile, self.progress).await?;
        }
        for name in names {
            if name == StoreName::Etcd {
                Box::pin(self.measure_etcd()).await?;
            } else {
                let namespace = cluster.api.namespace("bench-control-plane").await?;
                let mut store = StandbyStore::create(cluster, &namespace.name, name).await?;
                Box::pin(self.measure(name, &mut store)).await?;
                namespace.remove().await?;
            }
        }
        Ok(())
    }

    async fn measure_etcd(&mut self) -> Result<()> {
        let layout = self.cluster.layout.second();
        Cluster::down(layout.number()).await?;
        let outcome = Box::pin(async {
            let mut members = Members::start(layout, self.progress).await?;
            members.leader().await?;
            self.measure(StoreName::Etcd, &mut members).await
        })
        .await;
        Cluster::down(layout.number()).await?;
        outcome
    }

    async fn measure(&mut self, name: StoreName, store: &mut impl Store) -> Result<()> {
        let options = self.options;
        let progress = self.progress;
        let step = progress.step(&format!("starting a control plane on {name}"));
        let (application, endpoints) = store.application().await?;
        let mut plane =
            ControlPlane::start(self.cluster, application, &endpoints, progress).await?;
        let clients = Clients::populate(plane.api.clone(), options.nodes, options.pods).await?;
        step.done();
        let measurements = async {
            clients.wait_until_served().await?;
            let duration = Duration::from_secs(options.seconds);
            let cost = cost::measure(&store.processes().await?, &clients, duration).await?;
            progress.println(&format!("  {name}: {}", serde_json::to_string(&cost)?));
            self.results.costs.insert(name, cost);
            for fault in (0..options.kills).flat_map(|_| Fault::ALL) {
                let outcome = Box::pin(inject(store, fault, &mut plane, &clients)).await;
                let outcome = outcome.with_context(|| format!("{fault} on {name}"))?;
                progress.println(&format!(
                    "  {name}, {fault}: {}",
                    serde_json::to_string(&outcome)?
                ));
                self.results.add(name, fault, outcome);
            }
            clients.wait_for_every_event().await
        };
        tokio::select! {
            outcome = Box::pin(measurements) => outcome,
            () = Box::pin(clients.run(options.churn)) => anyhow::bail!("the clients stopped"),
        }
    }
}

/// Observes one fault, until the store has recovered from it.
async fn inject(
    store: &mut impl Store,
    fault: Fault,
    plane: &mut ControlPlane,
    clients: &Clients,
) -> Result<Outcome> {
    store.prepare(fault).await?;
    clients.wait_until_served().await?;
    let began = Instant::now();
    let before = clients.informer_totals().await;
    store.inject(fault).await?;
    if fault.silences_a_host() {
        sleep_until((began + SILENCE).into()).await;
    }
    // The clients must recover before the host returns, which would end the requests that still wait
    // for it.
    clients.wait_until_served().await?;
    store.heal().await?;
    clients.wait_until_served().await?;
    let requests = clients.requests_since(began);
    let after = clients.informer_totals().await;
    let slowest = requests.iter().map(|request| request.took).max();
    let mut errors: Vec<String> = requests
        .iter()
        .filter_map(|request| request.error.clone())
        .collect();
    let failed = errors.len();
    errors.sort();
    errors.dedup();
    Ok(Outcome {
        slowest_ms: (slowest.unwrap_or_default().as_secs_f64() * 1e3).round(),
        requests: requests.len(),
        failed,
        leaderships_lost: plane.restart_former_leaders()?,
        missed_events: after.missed_events.saturating_sub(before.missed_events),
        relists: after.relists - before.relists,
        errors,
    })
}
