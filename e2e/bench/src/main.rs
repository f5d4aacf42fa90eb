//! The command line of the benchmarks, the soak test and the demo. `cargo xtask` runs it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Parser, Subcommand};
use standby_bench::{self as bench, demo, soak};
use standby_e2e::interface::Interface;
use standby_e2e_base::error::exit_code;
use standby_e2e_base::output::parse_output_path;

/// A local Kubernetes for trying, testing and measuring Standby.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    /// The number of the local Kubernetes. Clusters with different numbers are independent.
    #[arg(long, global = true, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=99))]
    number: u8,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Install Standby, write to it, kill the primary and then its host, and verify that no write
    /// was lost.
    #[command(
        after_help = "With --local, the demo needs no root or Kubernetes: see `cargo xtask demo --local --help`.\n\
        micromamba downloads Kubernetes. STANDBY_PROGRAMS=source compiles it, and STANDBY_PROGRAMS=DIR takes it from DIR."
    )]
    Demo {
        /// The protocol to serve, and the kind of client to run.
        #[arg(long, value_enum, default_value_t = Interface::Etcd)]
        interface: Interface,
        /// Write the results to this file as JSON.
        #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
        json: Option<PathBuf>,
        /// Reuse a running local Kubernetes instead of creating a new one.
        #[arg(long)]
        keep: bool,
        /// How many times to inject both faults.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
    },
    /// Run a benchmark.
    Bench {
        #[command(subcommand)]
        what: Bench,
        /// Write the results to this file as JSON.
        #[arg(long, global = true, value_name = "FILE", value_parser = parse_output_path)]
        json: Option<PathBuf>,
    },
    /// Inject random faults and check every client history, or leave healthy clusters running.
    Soak {
        /// The duration in minutes.
        #[arg(long, default_value_t = 60)]
        minutes: u64,
        /// The seed for the choice of faults.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Write the results to this file as JSON.
        #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
        json: Option<PathBuf>,
        /// Inject no faults, and check that the production samples stay silent. With 120 minutes or
        /// more, also check that they stop growing.
        #[arg(long, conflicts_with = "seed")]
        healthy: bool,
        /// Use the quickly compiling images of the e2e tests instead of release builds.
        #[arg(long, requires = "healthy")]
        fast: bool,
        /// Write a chart of memory and disk to this file as SVG.
        #[arg(long, requires = "healthy", value_name = "FILE", value_parser = parse_output_path)]
        figure: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
enum Bench {
    /// Measure the write gap and each step of repeated failovers on the local Kubernetes, with tuned
    /// and default clients, and compare them with etcd's.
    Failover {
        /// How many times to inject each fault.
        #[arg(long, default_value_t = 20)]
        kills: usize,
        /// Measure only these cases (comma-separated).
        #[arg(long, value_name = "NAMES", value_delimiter = ',')]
        only: Vec<String>,
        #[command(flatten)]
        options: bench::failover::Options,
    },
    /// Run a Kubernetes control plane on Standby and on three members of etcd, and lose each host.
    ControlPlane(bench::control_plane::Options),
    /// Lose each zone with its API server, under one real cluster and many simulated ones, and compare
    /// with three members of etcd.
    Zone(bench::zone::Options),
    /// Compare Standby with a three-member etcd, using etcd's load generator.
    Etcd {
        /// Run only these workloads (comma-separated).
        #[arg(long, value_name = "NAMES", value_delimiter = ',')]
        only: Vec<String>,
        /// The number of rounds. The median is reported.
        #[arg(long, default_value_t = bench::etcd::ROUNDS)]
        rounds: usize,
        /// The keys of restart, memory, paginate and churn, the watchers of lagging-watchers, or the
        /// revisions of replay.
        #[arg(long, value_parser = clap::value_parser!(u32).range(bench::etcd::SIZE_MIN..))]
        size: Option<u32>,
        /// Run this standby-node instead of compiling a release build.
        #[arg(long, value_name = "FILE")]
        node: Option<PathBuf>,
        #[command(flatten)]
        options: bench::etcd::deployed::Options,
    },
    /// Compare the CPU time of every call and command that moves data with its rival's, at two sizes.
    Features(bench::features::Options),
    /// Measure starts, latency, failover, resync, backup and restore with many GiB of etcd data.
    Large(bench::large::Options),
    /// Draw the results of `bench etcd` and `bench zeo` as one chart.
    Chart(bench::headline::Options),
    /// Compare Standby with stock runzeo and `RelStorage`, and measure starts, large transactions, pack,
    /// resync and failover of a ZEO cluster.
    Zeo(bench::zeo::Options),
    /// Measure what a remote replica group costs the writers at home, and how far it lags.
    Groups(bench::groups::Options),
    /// Measure what archiving costs the writers, how fast a restore is, the archiver's memory, and
    /// the recovery point.
    Backup(bench::backup::Options),
    /// Measure how writes recover from a slow disk and from packet loss, and compare with etcd.
    Degraded(bench::degraded::Options),
    /// Measure memory and latency under watchers, pages and scans, and compare with etcd under the
    /// same memory limit.
    Overload(bench::overload::Options),
    /// Measure what a scrub adds to the latency of writes.
    Scrub(bench::scrub::Options),
    /// Compare the commit log with plain synced appends.
    Log,
    /// Measure the memory and CPU usage of an idle cluster, and the image sizes.
    Footprint,
    /// Measure failure detection times, and check that a slow primary is not failed over.
    Detection {
        /// How many times to inject each fault.
        #[arg(long, default_value_t = 10)]
        runs: usize,
        /// The total duration of the runs with jitter, pauses and CPU starvation, in minutes.
        #[arg(long, default_value_t = 60)]
        minutes: u64,
        /// Spend all of --minutes on the run that combines jitter, pauses and CPU starvation.
        #[arg(long)]
        combined: bool,
        /// Use the quickly compiling images of the e2e tests instead of release builds.
        #[arg(long)]
        fast: bool,
        /// Write a chart to this file as SVG.
        #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
        figure: Option<PathBuf>,
    },
    /// Measure one operator's memory, CPU and API requests with many simulated clusters, both idle
    /// and during concurrent failovers.
    Operator {
        /// The number of three-node clusters.
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1_300))]
        clusters: u16,
        /// The number of clusters that lose their primary at once.
        #[arg(long, default_value_t = 50)]
        failovers: u16,
        /// The duration of the idle measurement in seconds. It should cover the operator's longest
        /// periodic task.
        #[arg(long, visible_alias = "rest", default_value_t = 330)]
        idle: u64,
        /// `heartbeatIntervalMs` of every cluster. With the default, the operator and the nodes of
        /// 1,000 clusters exchange 24,000 messages per second.
        #[arg(long, default_value_t = 250, value_parser = clap::value_parser!(u32).range(20..=2_500))]
        heartbeat_ms: u32,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    exit_code(Box::pin(run(Arguments::parse())).await)
}

async fn run(arguments: Arguments) -> Result<()> {
    let number = arguments.number;
    match arguments.task {
        Task::Demo {
            interface,
            json,
            keep,
            rounds,
        } => {
            demo::run(&demo::Options {
                number,
                interface,
                json,
                keep,
                rounds,
            })
            .await?;
        }
        Task::Bench { what, json } => measure(number, what, json.as_deref()).await?,
        Task::Soak {
            minutes,
            seed,
            json,
            healthy,
            fast,
            figure,
        } => {
            let options = soak::Options {
                number,
                minutes,
                seed,
                json,
            };
            if healthy {
                soak::healthy::run(&options, fast, figure.as_deref()).await?;
            } else {
                soak::run(&options).await?;
            }
        }
    }
    Ok(())
}

async fn measure(number: u8, what: Bench, json: Option<&Path>) -> Result<()> {
    match what {
        Bench::Failover {
            kills,
            only,
            options,
        } => bench::failover::run(number, kills, &only, &options, json).await?,
        Bench::Etcd {
            only,
            rounds,
            size,
            node,
            options,
        } => bench::etcd::run(&only, (rounds, size), node, &options, json).await?,
        Bench::ControlPlane(options) => {
            Box::pin(bench::control_plane::run(&options, number, json)).await?;
        }
        Bench::Zone(options) => Box::pin(bench::zone::run(&options, number, json)).await?,
        Bench::Features(options) => bench::features::run(&options, json).await?,
        Bench::Large(options) => bench::large::run(&options, json).await?,
        Bench::Chart(options) => bench::headline::run(&options)?,
        Bench::Zeo(options) => bench::zeo::run(&options, number, json).await?,
        Bench::Backup(options) => bench::backup::run(&options, json).await?,
        Bench::Groups(options) => bench::groups::run(&options, json).await?,
        Bench::Degraded(options) => bench::degraded::run(&options, number, json).await?,
        Bench::Overload(options) => bench::overload::run(&options, json).await?,
        Bench::Scrub(options) => bench::scrub::run(&options, json).await?,
        Bench::Log => bench::log::run(json).await?,
        Bench::Detection {
            runs,
            minutes,
            combined,
            fast,
            figure,
        } => {
            let options = bench::detection::Options {
                number,
                runs,
                minutes,
                combined,
                fast,
                json: json.map(Into::into),
                figure,
            };
            bench::detection::run(&options).await?;
        }
        Bench::Footprint => bench::footprint::run(number, json).await?,
        Bench::Operator {
            clusters,
            failovers,
            idle,
            heartbeat_ms,
        } => {
            let options = bench::operator::Options {
                clusters: usize::from(clusters),
                failovers: usize::from(failovers.min(clusters)),
                idle: Duration::from_secs(idle),
                heartbeat_ms,
            };
            bench::operator::run(&options, json).await?;
        }
    }
    Ok(())
}
