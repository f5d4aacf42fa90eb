//! `bench zeo`: compares Standby with stock `runzeo` and `RelStorage`, and measures what matters to large sites.

#![allow(
    clippy::cast_precision_loss,
    reason = "counts and sizes are far below 2^52"
)]

mod catalog;
mod counter;
mod kubernetes;
mod load;
mod maintenance;
mod postgres;
mod resync;
pub(crate) mod servers;
mod shootout;
mod start;
mod throughput;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, to_value};

use self::resync::Recovery;
use self::throughput::Mix;
use super::disk::megabytes;
use super::{existing_file, failed, positive, rounded, save, select_by_name};
use standby_e2e::cargo::{self, Profile};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::progress::Progress;

/// The parts that are repeated in the report's `ratios`.
const RATIOS: [&str; 5] = [
    "load-8",
    "commit-1",
    "commit-8",
    "catalog",
    "catalog-rebuild",
];

const PARTS: [(&str, Part); 19] = [
    ("python-add", Part::Shootout("add")),
    ("python-update", Part::Shootout("update")),
    ("python-cold", Part::Shootout("cold")),
    ("python-prefetch", Part::Shootout("prefetch")),
    ("load-8", Part::Throughput(Mix::Loads { in_flight: 32 })),
    (
        "load-8-serial",
        Part::Throughput(Mix::Loads { in_flight: 1 }),
    ),
    ("commit-1", Part::Throughput(Mix::Commits { clients: 1 })),
    ("commit-8", Part::Throughput(Mix::Commits { clients: 8 })),
    ("counter", Part::Counter),
    ("catalog", Part::Catalog(catalog::Load::Index)),
    ("catalog-rebuild", Part::Catalog(catalog::Load::Rebuild)),
    ("start-2m", Part::Start { records: 2_000_000 }),
    (
        "start-20m",
        Part::Start {
            records: 20_000_000,
        },
    ),
    ("large-transaction", Part::LargeTransaction),
    ("pack", Part::Pack),
    ("resync-full", Part::Resync(Recovery::Full)),
    ("resync-fast", Part::Resync(Recovery::Fast)),
    (
        "kubernetes-large-transaction",
        Part::KubernetesLargeTransaction,
    ),
    ("kubernetes-outage", Part::KubernetesOutage),
];

#[derive(Clone, Copy)]
enum Part {
    Throughput(Mix),
    /// A load of `shootout.py`.
    Shootout(&'static str),
    Counter,
    Catalog(catalog::Load),
    Start {
        records: u64,
    },
    LargeTransaction,
    Pack,
    Resync(Recovery),
    KubernetesLargeTransaction,
    KubernetesOutage,
}

/// The options of `bench zeo`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Run only these parts (comma-separated).
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Skip the parts that need the local Kubernetes.
    #[arg(long)]
    no_kubernetes: bool,
    /// The number of rounds of each comparison with runzeo. The median is reported.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The duration of one round on one server.
    #[arg(long, default_value_t = 2.0, value_parser = positive)]
    seconds: f64,
    /// Multiply all data sizes by this factor.
    #[arg(long, default_value_t = 1.0, value_parser = positive)]
    scale: f64,
    /// The number of client processes of the parts python-*.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=32))]
    clients: u32,
    /// The objects in each transaction of python-add and python-update.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    objects: u32,
    /// Install uvloop for the clients of the parts python-*. ZEO uses it if it is installed.
    #[arg(long)]
    uvloop: bool,
    /// Run the parts python-* without the other servers, for profiling.
    #[arg(long)]
    standby_only: bool,
    /// How many times to kill the primary on the local Kubernetes.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    kills: u32,
    /// Run this standby-node on loopback, and the standby-zeo-load in the same directory, instead of
    /// compiling release builds.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
}

/// What a part runs with.
struct Setup<'a> {
    options: &'a Options,
    node: PathBuf,
    /// The load generator.
    generator: PathBuf,
    /// An empty directory on a real disk, removed after the part.
    directory: PathBuf,
    /// The number of the local Kubernetes.
    number: u8,
    progress: &'a Progress,
}

impl Setup<'_> {
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the scale is positive and bounded"
    )]
    fn scaled(&self, count: u64) -> u64 {
        (count as f64 * self.options.scale).ceil() as u64
    }

    fn round(&self) -> Duration {
        Duration::from_secs_f64(self.options.seconds)
    }
}

#[derive(Default, Serialize)]
struct Results {
    /// Standby's throughput divided by that of `runzeo`, unless a suffix names another system or figure.
    ratios: BTreeMap<String, Value>,
    scale: f64,
    parts: BTreeMap<&'static str, Value>,
    /// The parts that could not be measured.
    errors: BTreeMap<&'static str, String>,
}

/// Runs the selected parts. One that fails does not stop the others.
pub async fn run(options: &Options, number: u8, json: Option<&Path>) -> Result<()> {
    let mut parts = select_by_name(&PARTS, |(name, _)| *name, &options.only)?;
    parts.retain(|(name, _)| !(options.no_kubernetes && name.starts_with("kubernetes")));
    let progress = Progress::new();
    let (node, generator) = binaries(options, &progress).await?;
    let setup = Setup {
        options,
        node,
        generator,
        directory: standby_venv::cache_directory().join(format!("bench-{}", std::process::id())),
        number,
        progress: &progress,
    };
    let mut results = Results {
        scale: options.scale,
        ..Results::default()
    };
    for &(name, part) in parts {
        let step = progress.step(name);
        let directory = &setup.directory;
        std::fs::create_dir_all(directory).map_err(Error::file("create", directory))?;
        let outcome = tokio::select! {
            outcome = Box::pin(measure(part, &setup)) => Some(outcome),
            _ = tokio::signal::ctrl_c() => None,
        };
        std::fs::remove_dir_all(directory).map_err(Error::file("remove", directory))?;
        step.done();
        match outcome.ok_or_else(|| Error::Unexpected("interrupted".to_owned()))? {
            Ok(figures) => {
                progress.println(&format!("  {figures}"));
                if RATIOS.contains(&name) {
                    results
                        .ratios
                        .insert(name.to_owned(), figures["ratio"].clone());
                }
                for (suffix, ratio) in figures["ratios"].as_object().into_iter().flatten() {
                    results
                        .ratios
                        .insert(format!("{name}{suffix}"), ratio.clone());
                }
                results.parts.insert(name, figures);
            }
            Err(error) => {
                progress.println(&format!("  failed: {error}"));
                results.errors.insert(name, error.to_string());
            }
        }
        save(&results, json)?;
    }
    for (name, ratio) in &results.ratios {
        let rival = if name.contains("relstorage") {
            "RelStorage"
        } else {
            "runzeo"
        };
        progress.println(&format!("{name:<30} {ratio} times {rival}"));
    }
    let failed: Vec<&str> = results.errors.into_keys().collect();
    ensure(failed.is_empty(), || {
        format!("these parts failed: {}", failed.join(", "))
    })
}

/// The paths of the node and of the load generator.
async fn binaries(options: &Options, progress: &Progress) -> Result<(PathBuf, PathBuf)> {
    const NAMES: [&str; 2] = ["standby-node", "standby-zeo-load"];
    let node = if let Some(node) = &options.node {
        node.clone()
    } else {
        cargo::compile(Profile::Release, &NAMES, &NAMES, progress).await?;
        Profile::Release.binary(NAMES[0])
    };
    let generator = node.with_file_name(NAMES[1]);
    ensure(generator.is_file(), || {
        format!(
            "{} is missing: build the package {} with --release",
            generator.display(),
            NAMES[1]
        )
    })?;
    Ok((node, generator))
}

async fn measure(part: Part, setup: &Setup<'_>) -> Result<Value> {
    Ok(match part {
        Part::Throughput(mix) => to_value(throughput::measure(setup, mix).await?),
        Part::Shootout(load) => to_value(
            shootout::measure(setup, load)
                .await
                .map_err(failed("run the Python clients"))?,
        ),
        Part::Counter => to_value(counter::measure(setup).await?),
        Part::Catalog(load) => to_value(catalog::measure(setup, load).await?),
        Part::Start { records } => to_value(start::measure(setup, setup.scaled(records)).await?),
        Part::LargeTransaction => to_value(maintenance::large_transaction(setup).await?),
        Part::Pack => to_value(maintenance::pack(setup).await?),
        Part::Resync(recovery) => to_value(resync::measure(setup, recovery).await?),
        Part::KubernetesLargeTransaction => to_value(kubernetes::large_transaction(setup).await?),
        Part::KubernetesOutage => to_value(kubernetes::outage(setup).await?),
    }?)
}
