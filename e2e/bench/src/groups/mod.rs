//! `bench groups`: put throughput at home with a remote group of three and with none, and the
//! group's replication lag. All nodes are processes on loopback, without TLS, with data on disk.
//!
//! 100 writers alternate between two clusters of a primary and a standby. The group pulls from the
//! standby, through a proxy that adds 100 ms in each direction.
//!
//! A real group has its own machines, but here it competes with the home for CPU. So the benchmark
//! reports the ratio both as measured and divided by the share of its CPU that the home kept: `min(1,
//! (cores − group) / home)`. `group` is the CPU use of the members and the proxy. `home` is that of the
//! primary, the standby and the load generator in the round without a group. The allowance covers
//! neither the CPU that the standby spends on the feed, nor waiting for a CPU or for the shared disk.

mod lag;
mod nodes;
pub(crate) mod proxy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::Serialize;

use self::nodes::Nodes;
use super::processes::{ProcessMeter, children_cpu_time};
use super::{Case, etcd, existing_file, percentile, save};
use standby_e2e::cargo::{self, Profile};
use standby_e2e::error::{Error, Result};
use standby_e2e::paths::cache_directory;
use standby_e2e::programs::{self, Programs};
use standby_e2e::progress::Progress;

/// The name of the load with 100 clients at full speed, as in `bench etcd`.
const FULL_SPEED: &str = "put-100";
/// The rate of the second load, which leaves CPU to spare, in puts per second.
const STEADY_RATE: u32 = 1_000;
/// The second load has this many times fewer puts.
const STEADY_DIVISOR: u32 = 20;

/// The options of `bench groups`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The number of rounds. The median is reported.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of puts in one round on one cluster.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    puts: u32,
    /// The one-way delay to the group in milliseconds.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(0..=1_000))]
    delay_ms: u64,
    /// Run this standby-node instead of compiling a release build.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    /// Throughput with the group divided by throughput without, after [`cpu_allowance`].
    ratios: BTreeMap<&'static str, f64>,
    /// The same without the allowance.
    measured_ratios: BTreeMap<&'static str, f64>,
    cores: f64,
    one_way_delay_ms: u64,
    /// The lag of the slowest member under each load, including the delay.
    lag: Vec<Case>,
    rounds: Vec<Round>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Round {
    without_group: Run,
    with_group: Run,
}

impl Round {
    fn measured_ratio(&self) -> f64 {
        self.with_group.per_second / self.without_group.per_second
    }

    fn ratio(&self, cores: f64) -> f64 {
        let wanted = self.without_group.home_cores;
        let taken = self.with_group.group_cores;
        self.measured_ratio() / cpu_allowance(cores, wanted, taken)
    }
}

/// One run of the load generator.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    per_second: f64,
    /// The average CPU use of the primary, the standby and the load generator.
    home_cores: f64,
    /// The average CPU use of the members, the proxy and the probes.
    group_cores: f64,
    #[serde(skip)]
    lags_ms: Vec<f64>,
}

/// The share of the CPU that the home uses without a group, `wanted`, that is left after the group
/// has `taken` its part. A real group runs on other machines and takes none.
fn cpu_allowance(cores: f64, wanted: f64, taken: f64) -> f64 {
    ((cores - taken) / wanted).min(1.0)
}

/// Runs the benchmark.
pub async fn run(options: &Options, json: Option<&Path>) -> Result<()> {
    let progress = Progress::new();
    let programs = programs::build_benchmark(&progress)?;
    let node = if let Some(node) = &options.node {
        node.clone()
    } else {
        let names = ["standby-node"];
        cargo::compile(Profile::Release, &names, &names, &progress).await?;
        Profile::Release.binary(names[0])
    };
    let directory = cache_directory().join(format!("bench-{}", std::process::id()));
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let outcome = tokio::select! {
        outcome = Box::pin(measure(options, &programs, (&node, &directory), &progress)) => outcome,
        _ = tokio::signal::ctrl_c() => Err(Error::Unexpected("interrupted".to_owned())),
    };
    std::fs::remove_dir_all(&directory).map_err(Error::file("remove", &directory))?;
    let results = outcome?;
    progress.println(&format!(
        "{FULL_SPEED}: {:.2} times the throughput without a group; {:.2} allowing for its CPU",
        results.measured_ratios[FULL_SPEED], results.ratios[FULL_SPEED]
    ));
    for case in &results.lag {
        progress.println(&format!(
            "lag under {}: p50 {:.0} ms, p99 {:.0} ms, with a one-way delay of {} ms",
            case.name, case.p50_ms, case.p99_ms, options.delay_ms
        ));
    }
    save(&results, json)
}

async fn measure(
    options: &Options,
    programs: &Programs,
    (node, directory): (&Path, &Path),
    progress: &Progress,
) -> Result<Results> {
    let alone = Nodes::start(node, directory, None).await?;
    let delay = Duration::from_millis(options.delay_ms);
    let grouped = Nodes::start(node, directory, Some(delay)).await?;
    let step = progress.counted("etcd's load generator");
    step.set_length(u64::from(options.rounds));
    let full_speed = format!("--total={}", options.puts);
    let steady = format!(
        "--total={} --rate={STEADY_RATE}",
        options.puts / STEADY_DIVISOR
    );
    let mut rounds = Vec::new();
    let mut steady_lags = Vec::new();
    for round in 0..options.rounds {
        let run = |nodes| Box::pin(once(programs, nodes, &full_speed));
        // Alternate the order: the second run finds warmer caches, or a fuller disk.
        let (without_group, with_group) = if round % 2 == 0 {
            (run(&alone).await?, run(&grouped).await?)
        } else {
            let with_group = run(&grouped).await?;
            (run(&alone).await?, with_group)
        };
        rounds.push(Round {
            without_group,
            with_group,
        });
        steady_lags.extend(once(programs, &grouped, &steady).await?.lags_ms);
        step.inc(1);
    }
    step.done();
    Ok(summarize(rounds, &steady_lags, options.delay_ms))
}

fn summarize(rounds: Vec<Round>, steady_lags: &[f64], one_way_delay_ms: u64) -> Results {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let cores = f64::from(u32::try_from(cores).unwrap_or(u32::MAX));
    let median = |of: &dyn Fn(&Round) -> f64| {
        let values: Vec<f64> = rounds.iter().map(of).collect();
        let median = percentile(&values, 50).expect("there is at least one round");
        BTreeMap::from([(FULL_SPEED, median)])
    };
    let lags = rounds.iter().flat_map(|round| &round.with_group.lags_ms);
    let lags: Vec<f64> = lags.copied().collect();
    let lag = [
        Case::of(format!("{STEADY_RATE} puts/s"), steady_lags),
        Case::of(FULL_SPEED, &lags),
    ];
    Results {
        ratios: median(&|round| round.ratio(cores)),
        measured_ratios: median(&Round::measured_ratio),
        cores,
        one_way_delay_ms,
        lag: lag.into_iter().flatten().collect(),
        rounds,
    }
}

/// Runs 100 writers with the given limits, and waits until the members have caught up.
async fn once(programs: &Programs, nodes: &Nodes, limits: &str) -> Result<Run> {
    let load = format!(
        "--conns=100 --clients=100 put {limits} --key-size=8 --val-size=256 --key-space-size=100000"
    );
    let generate = async {
        let home = meters(&nodes.home_pids)?;
        let group = meters(&nodes.group_pids)?;
        let began = Instant::now();
        let before = children_cpu_time()?;
        let report = etcd::once(programs, &nodes.primary.endpoints[0], &load).await?;
        let seconds = began.elapsed().as_secs_f64();
        let generator = children_cpu_time()?.saturating_sub(before).as_secs_f64() / seconds;
        Ok(Run {
            per_second: report.per_second,
            home_cores: generator + cores_used(home, seconds)?,
            group_cores: cores_used(group, seconds)?,
            lags_ms: Vec::new(),
        })
    };
    let (run, lags_ms) = lag::during(&nodes.primary, &nodes.members, generate).await?;
    Ok(Run { lags_ms, ..run })
}

fn meters(pids: &[i32]) -> Result<Vec<ProcessMeter>> {
    pids.iter().copied().map(ProcessMeter::begin).collect()
}

fn cores_used(meters: Vec<ProcessMeter>, seconds: f64) -> Result<f64> {
    let used = |meter: ProcessMeter| Ok(meter.end(seconds)?.cpu_percent / 100.0);
    meters.into_iter().map(used).sum()
}

#[cfg(test)]
mod tests;
