//! `bench large`: Standby beside etcd, with many GiB of objects like pods, half of which are history.
//!
//! The nodes are processes on loopback, without TLS, and share one disk and one page cache. Both stores
//! have their default settings, except that etcd gets a large quota and a separate HTTP port. They run one
//! after the other, through the same code, and each is deleted before the next. `--store single` with two
//! sizes shows what grows faster than the data.
//!
//! The parts run in the order of [`Part`], so all before the compaction have the whole history. Each also
//! reports [what the store used](usage).
//!
//! The benchmark acts as Standby's operator, and promotes the standby as soon as the killed primary has
//! exited. Standby's write gap therefore includes neither detection nor the Kubernetes API, which do not
//! depend on the data's size. That of etcd includes its election timeout.

#![allow(
    clippy::cast_precision_loss,
    reason = "counts and sizes are far below 2^52"
)]

mod copies;
mod etcd_members;
mod fill;
mod latency;
mod recovery;
mod results;
mod standby;
mod store;
mod usage;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::ValueEnum;
use serde::Serialize;
use standby_testkit::Cgroup;
use tempfile::TempDir;

use self::etcd_members::Members;
use self::results::{Figures, Results, Run, figures};
use self::standby::Trio;
use self::usage::Usage;
use crate::disk::disk_speed;
use crate::etcd::scale::server::Launcher;
use crate::{existing_file, node_binary, positive, save};
use standby_e2e::limits::BENCH_STEP_TIMEOUT;
use standby_e2e::paths::cache_directory;
use standby_e2e::programs::{self, Programs};
use standby_e2e::progress::Progress;

const GIB: u64 = 1 << 30;
/// The disk space of a node's log, and of what the load writes.
const NODE_OVERHEAD_GIB: f64 = 3.0;
/// The most that is written to measure the disk's speed.
const DISK_SAMPLE_MAX_BYTES: u64 = 2 * GIB;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum StoreName {
    /// Three nodes of Standby.
    Standby,
    /// Three members of etcd.
    Etcd,
    /// One standalone node of Standby.
    Single,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
enum Part {
    /// Write the data, and wait until every node has it. This part always runs.
    Fill,
    /// Start a node after SIGKILL, with an empty page cache, until it answers a read.
    Start,
    /// The write gap after SIGKILL of the primary or leader. Needs three nodes.
    Failover,
    /// Replace a node with an empty one, with an empty page cache and hardly any writes. Needs three nodes.
    Resync,
    /// Stop each node for --seconds under the Kubernetes mix. Only for `standby`.
    RollingUpdate,
    /// The latency of writes in the Kubernetes mix.
    Latency,
    /// The same during a compaction of the history, until every node has finished it.
    Compaction,
    /// The same during a defragmentation. Not for `etcd`, which serves nothing meanwhile.
    Reclaim,
    /// Write a base backup to an unencrypted directory, from an empty page cache. Only for `standby`.
    Backup,
    /// Restore that backup, until a node answers a read. Only for `standby`.
    Restore,
}

/// The options of `bench large`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The size of the values in GiB, with their history. Several sizes are comma-separated.
    #[arg(long, default_value = "8", value_delimiter = ',', value_parser = positive)]
    gib: Vec<f64>,
    /// The stores to measure (comma-separated).
    #[arg(long, default_value = "standby,etcd", value_delimiter = ',')]
    store: Vec<StoreName>,
    /// Run only these parts (comma-separated).
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    only: Vec<Part>,
    /// The duration of the steady load, and of each node's absence in the rolling update.
    #[arg(long, default_value_t = 15.0, value_parser = positive)]
    seconds: f64,
    /// The writes per second of the load.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// The number of failovers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    kills: u32,
    /// Limit each of Standby's processes to this much memory, including its page cache. Needs root.
    #[arg(long, value_name = "GIB", value_parser = clap::value_parser!(u64).range(1..=1_024))]
    memory_gib: Option<u64>,
    /// Run this standby-node instead of compiling a release build.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
}

/// The measurement of one store at one size.
struct Bench<'a> {
    options: &'a Options,
    programs: &'a Programs,
    node: &'a Path,
    progress: &'a Progress,
    directory: TempDir,
    objects: u64,
    memory_limit: Option<u64>,
    run: RefCell<Run>,
    /// The latest process of each name.
    pids: RefCell<BTreeMap<String, u32>>,
    cgroups: RefCell<BTreeMap<String, Cgroup>>,
}

impl StoreName {
    /// The disk space for `gib` of values. The factors cover keys, dead records and partly used pages.
    fn needed_gib(self, gib: f64) -> f64 {
        let (nodes, factor) = match self {
            Self::Standby => (3.0, 1.1),
            Self::Etcd => (3.0, 1.3),
            Self::Single => (1.0, 1.1),
        };
        nodes * (gib * factor + NODE_OVERHEAD_GIB)
    }
}

/// The name of a store or a part on the command line.
fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_default(|value| value.get_name().to_owned())
}

impl Bench<'_> {
    fn wants(&self, part: Part) -> bool {
        self.options.only.is_empty() || self.options.only.contains(&part)
    }

    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.options.seconds)
    }

    fn node_flags(&self) -> Vec<String> {
        let limit = self.memory_limit.iter();
        limit
            .map(|bytes| format!("--memory-limit={bytes}"))
            .collect()
    }

    /// Meters a new process, and has the kernel enforce the memory limit on it. Those with the same `name`
    /// share the limit, so that the page cache that one has filled counts for the next.
    fn track(&self, name: &str, pid: Option<u32>) -> Result<()> {
        let pid = pid.with_context(|| format!("{name} is not running"))?;
        self.progress
            .println(&format!("  {name} has the PID {pid}"));
        self.pids.borrow_mut().insert(name.to_owned(), pid);
        if let Some(bytes) = self.memory_limit {
            let mut cgroups = self.cgroups.borrow_mut();
            if !cgroups.contains_key(name) {
                cgroups.insert(name.to_owned(), Cgroup::with_memory(bytes)?);
            }
            cgroups[name].add(pid)?;
        }
        Ok(())
    }

    fn pids(&self) -> Vec<u32> {
        self.pids.borrow().values().copied().collect()
    }

    /// Records the figures that `work` returns, its duration, and what the store used meanwhile.
    async fn measure(&self, part: Part, work: impl Future<Output = Result<Figures>>) -> Result<()> {
        let title = format!("{}: {}", self.run.borrow().title(), name_of(&part));
        let step = self.progress.step(&title);
        let mut usage = Usage::begin(&self.pids(), self.directory.path());
        let began = Instant::now();
        let mut work = Box::pin(tokio::time::timeout(BENCH_STEP_TIMEOUT, work));
        let outcome = loop {
            tokio::select! {
                outcome = &mut work => break outcome,
                () = tokio::time::sleep(SAMPLE_INTERVAL) => usage.sample(&self.pids()),
            }
        };
        let mut all = figures([("seconds", began.elapsed().as_secs_f64())]);
        all.extend(outcome.context(title.clone())?.context(title)?);
        usage.sample(&self.pids());
        all.extend(usage.figures());
        step.done();
        self.record(part, all);
        Ok(())
    }

    fn record(&self, part: Part, figures: Figures) {
        self.progress.println(&format!("  {figures:?}"));
        let mut run = self.run.borrow_mut();
        run.parts.entry(part).or_default().extend(figures);
    }

    async fn run_parts(&self, store: StoreName) -> Result<()> {
        let directory = self.directory.path();
        let sample = fill::value_bytes(self.objects).min(DISK_SAMPLE_MAX_BYTES);
        let speed = disk_speed(directory, sample)?;
        self.record(Part::Fill, figures([("diskMbPerSecond", speed)]));
        match store {
            StoreName::Standby => {
                let mut trio = Trio::start(self.node, directory, &self.node_flags()).await?;
                self.fill(&mut trio).await?;
                self.recoveries(&mut trio).await?;
                if self.wants(Part::Resync) {
                    let from_snapshot = trio.replica_got_a_snapshot()?.into();
                    self.record(Part::Resync, figures([("fromSnapshot", from_snapshot)]));
                }
                if self.wants(Part::RollingUpdate) {
                    self.rolling_update(&mut trio).await?;
                }
                Box::pin(self.latencies(&trio, self.wants(Part::Reclaim))).await?;
                Box::pin(self.copies(trio)).await
            }
            StoreName::Etcd => {
                let mut members = Members::start(&self.programs.path("etcd"), directory)?;
                self.fill(&mut members).await?;
                self.recoveries(&mut members).await?;
                Box::pin(self.latencies(&members, false)).await
            }
            StoreName::Single => {
                let launcher = Launcher::standby(self.node, directory);
                let mut server = launcher.start_with(&self.node_flags()).await?;
                self.fill(&mut server).await?;
                if self.wants(Part::Start) {
                    self.cold_start(&mut server, 0).await?;
                }
                Box::pin(self.latencies(&server, self.wants(Part::Reclaim))).await
            }
        }
    }
}

fn check_free_space(store: StoreName, gib: f64) -> Result<()> {
    let directory = cache_directory();
    let disk = rustix::fs::statvfs(&directory)?;
    let free = (disk.f_bavail * disk.f_frsize) as f64 / GIB as f64;
    let needed = store.needed_gib(gib);
    ensure!(
        needed <= free,
        "--gib {gib}: --store {} needs {needed:.1} GiB in {}, which has {free:.1} GiB free",
        name_of(&store),
        directory.display()
    );
    Ok(())
}

/// Measures each store at each size, and removes its data. A failure does not stop the other runs.
pub async fn run(options: &Options, json: Option<&Path>) -> Result<()> {
    let sizes = |&store| options.gib.iter().map(move |&gib| (store, gib));
    let runs: Vec<_> = options.store.iter().flat_map(sizes).collect();
    let progress = Progress::new();
    let programs = programs::build_benchmark(&progress)?;
    let node = node_binary(options.node.as_deref(), &progress).await?;
    for &(store, gib) in &runs {
        check_free_space(store, gib)?;
    }
    let mut results = Results::default();
    for (store, gib) in runs {
        let memory_gib = options.memory_gib.filter(|_| store != StoreName::Etcd);
        let bench = Bench {
            options,
            programs: &programs,
            node: &node,
            progress: &progress,
            directory: TempDir::with_prefix_in("bench-large-", cache_directory())?,
            objects: fill::objects(gib),
            memory_limit: memory_gib.map(|gib| gib * GIB),
            run: RefCell::new(Run::new(store, gib)),
            pids: RefCell::default(),
            cgroups: RefCell::default(),
        };
        let outcome = tokio::select! {
            outcome = Box::pin(bench.run_parts(store)) => outcome,
            _ = tokio::signal::ctrl_c() => return Err(anyhow!("interrupted")),
        };
        if let Err(error) = outcome {
            progress.println(&format!("failed: {error:#}"));
            results.errors.push(format!("{error:#}"));
        }
        results.runs.push(bench.run.into_inner());
        save(&results, json)?;
    }
    progress.println(&results.table());
    ensure!(results.errors.is_empty(), results.errors.join("\n"));
    Ok(())
}
