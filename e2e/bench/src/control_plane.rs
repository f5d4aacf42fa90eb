//! `bench control-plane`: runs a Kubernetes control plane under churn on each store, measures what
//! the store costs, and then what each fault does to the API's clients.

mod clients;
mod components;
mod cost;
mod hosted;
mod results;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;

pub(crate) use self::hosted::{Hosted, Size, with_control_plane};
pub(crate) use self::results::Outcome;
use self::results::Results;
use crate::rounds::rotating;
use crate::stores::{Comparison, Fault, Store, StoreName};
use crate::{existing_file, parse_output_path, save};
use standby_e2e::cluster::Cluster;
use standby_e2e::progress::Progress;

/// The options of `bench control-plane`.
#[derive(clap::Args)]
pub struct Options {
    /// Measure only these stores (comma-separated).
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<StoreName>,
    /// How many times to inject each fault.
    #[arg(long, default_value_t = 5)]
    kills: usize,
    /// How many times to measure each store. The stores take turns, and the costs are medians.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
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
        let mut names = StoreName::value_variants().to_vec();
        names.retain(|name| options.only.is_empty() || options.only.contains(name));
        let names: Vec<_> = rotating(&names, options.rounds.into()).copied().collect();
        let profile = crate::profile(options.fast);
        outcome = Box::pin(bench.compare(&cluster, &names, profile, &progress)).await;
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

impl Comparison for Bench<'_> {
    async fn measure(&mut self, name: StoreName, store: &mut impl Store) -> Result<()> {
        let options = self.options;
        let progress = self.progress;
        let size = Size {
            nodes: options.nodes,
            pods: options.pods,
            churn: options.churn,
        };
        let application = store.application().await?;
        let measurements = async |hosted: &mut Hosted<'_>| {
            let duration = Duration::from_secs(options.seconds);
            let cost = cost::measure(&store.processes().await?, hosted.clients, duration).await?;
            progress.println(&format!("  {name}: {}", serde_json::to_string(&cost)?));
            self.results.add_cost(name, cost);
            for fault in (0..options.kills).flat_map(|_| Fault::ALL) {
                let outcome = Box::pin(inject(store, fault, hosted)).await;
                let outcome = outcome.with_context(|| format!("{fault} on {name}"))?;
                progress.println(&format!(
                    "  {name}, {fault}: {}",
                    serde_json::to_string(&outcome)?
                ));
                self.results.add(name, fault, outcome);
            }
            Ok(())
        };
        with_control_plane(self.cluster, application, size, progress, measurements).await
    }
}

/// Observes one fault, until the store has recovered from it.
async fn inject(store: &mut impl Store, fault: Fault, hosted: &mut Hosted<'_>) -> Result<Outcome> {
    store.prepare(fault).await?;
    hosted.begin().await?;
    store.inject(fault).await?;
    if fault.silences_a_host() {
        hosted.outlast_silence().await?;
    } else {
        hosted.clients.wait_until_served().await?;
    }
    store.heal().await?;
    hosted.outcome().await
}
