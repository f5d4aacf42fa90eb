//! The harness's command line. `cargo xtask` checks the machine's prerequisites and then runs it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use standby_e2e::cargo::Profile;
use standby_e2e::cluster::Cluster;
use standby_e2e::interface::Interface;
use standby_e2e::progress::Progress;
use standby_e2e::{bench, conformance, demo, dist, go_binaries, images, paths, soak};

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
    /// Start the local Kubernetes, recreating it if it is already running.
    Up,
    /// Remove everything that `up` created.
    Down,
    /// Build the images, and load them if the local Kubernetes is running.
    Images,
    /// Write the files of a release: the chart, install.yaml, the images and the plugin.
    Dist(dist::Options),
    /// Install Standby, write to it, kill the primary and then its host, and verify that no write
    /// was lost.
    Demo {
        /// The protocol to serve, and the kind of client to run.
        #[arg(long, value_enum, default_value_t = Interface::Etcd)]
        interface: Interface,
        /// Write the results to this file as JSON.
        #[arg(long, value_name = "FILE", value_parser = bench::parse_output_path)]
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
        #[arg(long, global = true, value_name = "FILE", value_parser = bench::parse_output_path)]
        json: Option<PathBuf>,
    },
    /// Inject random faults and check every client history.
    Soak {
        /// The duration in minutes.
        #[arg(long, default_value_t = 60)]
        minutes: u64,
        /// The seed for the choice of faults.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Write the results to this file as JSON.
        #[arg(long, value_name = "FILE", value_parser = bench::parse_output_path)]
        json: Option<PathBuf>,
    },
    /// Run the published tests of etcd and of Kubernetes' storage layer.
    #[command(override_usage = "cargo xtask conformance etcd [OPTIONS]")]
    ConformanceEtcd(conformance::Options),
    /// Act as the operator of the nodes that one of those tests starts.
    #[command(hide = true)]
    DirectNodes {
        directory: PathBuf,
        names: Vec<String>,
    },
    /// Generate the custom resource definitions and the API reference from the Rust types.
    Crds {
        /// Do not write; fail if the files are out of date.
        #[arg(long)]
        check: bool,
    },
    /// Build Helm unless it is cached, and print its path.
    #[command(hide = true)]
    HelmPath,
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
    /// Compare Standby with a three-member etcd, using etcd's load generator.
    Etcd {
        /// Run only these workloads (comma-separated).
        #[arg(long, value_name = "NAMES", value_delimiter = ',')]
        only: Vec<String>,
        /// The number of rounds. The median is reported.
        #[arg(long, default_value_t = bench::etcd::ROUNDS)]
        rounds: usize,
        /// The keys of restart, memory and paginate, the watchers of lagging-watchers, or the
        /// revisions of replay.
        #[arg(long, value_parser = clap::value_parser!(u32).range(bench::etcd::SIZE_MIN..))]
        size: Option<u32>,
        /// Run this standby-node instead of compiling a release build.
        #[arg(long, value_name = "FILE")]
        node: Option<PathBuf>,
    },
    /// Compare Standby with stock runzeo, and measure starts, large transactions, pack, resync and
    /// failover of a ZEO cluster.
    Zeo(bench::zeo::Options),
    /// Measure what a remote replica group costs the writers at home, and how far it lags.
    Groups(bench::groups::Options),
    /// Measure what archiving costs the writers, how fast a restore is, the archiver's memory, and
    /// the recovery point.
    Backup(bench::backup::Options),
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
        /// Write a chart to this file as SVG.
        #[arg(long, value_name = "FILE", value_parser = bench::parse_output_path)]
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
    match Box::pin(run(Arguments::parse())).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: Arguments) -> Result<()> {
    let progress = Progress::new();
    let number = arguments.number;
    match arguments.task {
        Task::Up => {
            let cluster = Cluster::up(number, &progress).await?;
            progress.println(&format!(
                "up: export KUBECONFIG={} PATH={}:$PATH",
                cluster.layout.kubeconfig().display(),
                cluster.layout.bin().display()
            ));
        }
        Task::Down => Cluster::down(number).await?,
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
        } => {
            soak::run(&soak::Options {
                number,
                minutes,
                seed,
                json,
            })
            .await?;
        }
        Task::ConformanceEtcd(options) => drop(conformance::run(&options).await?),
        Task::DirectNodes { directory, names } => {
            standby_testkit::direct(&directory, &names).await?;
        }
        Task::Crds { check } => crds(check)?,
        Task::HelmPath => print_helm_path(&progress)?,
        Task::Dist(options) => {
            for file in dist::run(&options, &progress).await? {
                progress.println(&file.display().to_string());
            }
        }
        Task::Images => {
            let archives = images::build(Profile::Release, &progress).await?;
            if let Ok(cluster) = Cluster::attach(number).await {
                cluster.load(&archives).await?;
            }
            for archive in archives {
                progress.println(&archive.display().to_string());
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
        } => bench::etcd::run(&only, (rounds, size), node, json).await?,
        Bench::Zeo(options) => bench::zeo::run(&options, number, json).await?,
        Bench::Backup(options) => bench::backup::run(&options, json).await?,
        Bench::Groups(options) => bench::groups::run(&options, json).await?,
        Bench::Log => bench::log::run(json).await?,
        Bench::Detection {
            runs,
            minutes,
            figure,
        } => {
            let options = bench::detection::Options {
                number,
                runs,
                minutes,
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

/// Writes the files that are generated from the CRD types, or checks that they are up to date.
fn crds(check: bool) -> Result<()> {
    for (file, text) in standby_api::crds::generated_files() {
        let path = paths::repository().join(file);
        if check {
            let found = std::fs::read_to_string(&path).unwrap_or_default();
            ensure!(
                found == text,
                "{} is stale: run `cargo xtask crds`",
                path.display()
            );
        } else {
            std::fs::write(&path, &text).with_context(|| path.display().to_string())?;
        }
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "xtask reads the path")]
fn print_helm_path(progress: &Progress) -> Result<()> {
    println!(
        "{}",
        go_binaries::build_some(&["helm"], progress)?.text("helm")
    );
    Ok(())
}
