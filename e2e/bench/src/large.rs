//! `bench large`: starts, latency, failover, resync, backup and restore with many GiB of etcd data,
//! under the Kubernetes mix. Nodes are processes on loopback, without TLS, and share one disk.
//!
//! | Part | Method | Key in `ratios` |
//! |---|---|---|
//! | `start` | From a start after SIGKILL, with an empty page cache, to the first read | `start-read`: the bytes read from the disk, divided by those of the values |
//! | `latency` | Writes for `--seconds`, and then during a physical compaction | `steady-p99`, `compaction-p99`: divided by that at a tenth of the size |
//! | `reclaim` | Writes during a compaction and a `defrag` | `reclaim-p99`: the same |
//! | `failover` | From SIGKILL of the primary to a put on the next one, without detection and Kubernetes | `failover`: divided by the time with 100 objects |
//! | `rolling-update` | Each node is down for `--seconds`, and starts with an empty page cache | None; see `resyncs` |
//! | `resync`, `backup`, `restore` | From an empty page cache and without load. The archive is an unencrypted directory. A restore ends with a node's first read. | The speed divided by that of sequential writes |
//!
//! A compaction or `defrag` counts for at least 2 s.

#![allow(
    clippy::cast_precision_loss,
    reason = "counts and sizes are far below 2^52"
)]

mod copies;
mod replicated;
mod single;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use etcd_client::{Client, GetOptions};
use serde::Serialize;
use serde_json::Value;
use standby_testkit::Cgroup;

use crate::generator::Generator;
use crate::{existing_file, node_binary, positive, save, select_by_name};
use standby_e2e::paths::cache_directory;
use standby_e2e::programs::{self, Programs};
use standby_e2e::progress::Progress;

const GIB: u64 = 1 << 30;
const MEMORY_LIMIT_BYTES: u64 = 4 * GIB;
/// The size of the mix's objects, and the fewest that it takes.
const OBJECT_BYTES: u64 = 8_192;
const OBJECTS_MIN: u64 = 100;
/// Free space that stays unused. With less, a primary keeps no extra log for other nodes.
const DISK_RESERVE_BYTES: u64 = 5 * GIB;
/// The disk space of a node's log, and of what the mix writes.
const NODE_OVERHEAD_BYTES: u64 = 3 * GIB;

const PARTS: [&str; 8] = [
    "start",
    "latency",
    "reclaim",
    "failover",
    "rolling-update",
    "resync",
    "backup",
    "restore",
];

/// The options of `bench large`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The size of the values in GiB. Parts that need several copies use less if the disk is too small.
    #[arg(long, default_value_t = 32.0, value_parser = positive)]
    gib: f64,
    /// Run only these parts (comma-separated): start, latency, reclaim, failover, rolling-update,
    /// resync, backup or restore.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// The duration of the steady load, and of each node's absence in the rolling update.
    #[arg(long, default_value_t = 60.0, value_parser = positive)]
    seconds: f64,
    /// The writes per second of the load.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// The number of failovers at each size. The median is reported.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    kills: u32,
    /// Pass the memory limit only as a flag, which leaves the page cache unlimited.
    #[arg(long)]
    no_cgroup: bool,
    /// Run this standby-node instead of compiling a release build.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    /// See the table in this module's comment.
    ratios: BTreeMap<String, f64>,
    limits_page_cache: bool,
    parts: BTreeMap<String, Value>,
    errors: Vec<String>,
}

struct Bench<'a> {
    options: &'a Options,
    programs: Programs,
    node: PathBuf,
    directory: &'a Path,
    /// The free disk space before any part.
    free_bytes: u64,
    progress: &'a Progress,
    results: Results,
    /// One for each limited process. They are removed when the benchmark ends.
    cgroups: RefCell<BTreeMap<String, Cgroup>>,
}

/// The largest number of objects for which `copies` copies fit in `free_bytes`. Each copy needs a
/// tenth more for keys, summaries and dead records.
fn fitting_objects(free_bytes: u64, copies: u64) -> u64 {
    let each = free_bytes.saturating_sub(DISK_RESERVE_BYTES) / copies;
    each.saturating_sub(NODE_OVERHEAD_BYTES) / (OBJECT_BYTES + OBJECT_BYTES / 10)
}

fn gib(objects: u64) -> f64 {
    (objects * OBJECT_BYTES) as f64 / GIB as f64
}

fn node_flags(objects: u64) -> [String; 2] {
    let quota = 4 * (objects * OBJECT_BYTES + NODE_OVERHEAD_BYTES);
    [
        format!("--memory-limit={MEMORY_LIMIT_BYTES}"),
        format!("--quota-backend-bytes={quota}"),
    ]
}

async fn expect_objects(client: &mut Client, objects: u64) -> Result<()> {
    let options = GetOptions::new()
        .with_prefix()
        .with_count_only()
        .with_serializable();
    let found = client.get("/registry/pods/", Some(options)).await?.count();
    ensure!(
        found.unsigned_abs() == objects,
        "{found} of {objects} objects exist"
    );
    Ok(())
}

impl Bench<'_> {
    fn wants(&self, parts: &[&str]) -> bool {
        let only = &self.options.only;
        only.is_empty() || only.iter().any(|part| parts.contains(&part.as_str()))
    }

    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.options.seconds)
    }

    /// The number of objects for a part that keeps `copies` of them on the disk.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the size is positive and bounded"
    )]
    fn objects(&self, copies: u64) -> Result<u64> {
        let wanted = ((self.options.gib / gib(1)) as u64).max(10 * OBJECTS_MIN);
        let fitting = fitting_objects(self.free_bytes, copies);
        ensure!(
            fitting
                >= if copies == 1 {
                    wanted
                } else {
                    10 * OBJECTS_MIN
                },
            "--gib {}: {} has free space for {copies} × {:.1} GiB",
            self.options.gib,
            self.directory.display(),
            gib(fitting)
        );
        Ok(wanted.min(fitting))
    }

    /// Has the kernel enforce the memory limit on a process. Those with the same `name` share it, so that
    /// the page cache that one has filled counts for the next.
    fn limit(&self, name: &str, pid: Option<u32>) -> Result<()> {
        let pid = pid.with_context(|| format!("{name} is not running"))?;
        self.progress
            .println(&format!("  {name} has the PID {pid}"));
        if !self.options.no_cgroup {
            let mut cgroups = self.cgroups.borrow_mut();
            if !cgroups.contains_key(name) {
                cgroups.insert(name.to_owned(), Cgroup::with_memory(MEMORY_LIMIT_BYTES)?);
            }
            cgroups[name].add(pid)?;
        }
        Ok(())
    }

    /// Creates the objects that are missing, and starts the load. With several endpoints, it survives
    /// the loss of one.
    async fn load(&self, endpoints: &[String], objects: u64) -> Result<Generator> {
        let step = self
            .progress
            .step(&format!("preparing {:.2} GiB", gib(objects)));
        let flags = [
            format!("-rate={}", self.options.rate),
            format!("-failover={}", endpoints.len() > 1),
        ];
        let mix =
            Generator::kubernetes(&self.programs, &endpoints.join(","), objects, &flags).await?;
        step.done();
        Ok(mix)
    }

    fn record(&mut self, part: &str, objects: u64, mut figures: Value) {
        figures["gib"] = gib(objects).into();
        self.progress.println(&format!("{part}: {figures}"));
        self.results.parts.insert(part.to_owned(), figures);
    }

    /// Keeps a failure from stopping the parts that have their own data.
    fn note(&mut self, outcome: Result<()>, json: Option<&Path>) -> Result<()> {
        if let Err(error) = outcome {
            self.progress.println(&format!("failed: {error:#}"));
            self.results.errors.push(format!("{error:#}"));
        }
        Ok(save(&self.results, json)?)
    }

    async fn measure(&mut self, json: Option<&Path>) -> Result<()> {
        if self.wants(&["start", "latency"]) {
            let outcome = Box::pin(self.start_and_latency(self.objects(1)?)).await;
            self.note(outcome, json)?;
        }
        if self.wants(&["reclaim"]) {
            let outcome = Box::pin(self.reclaim(self.objects(1)?)).await;
            self.note(outcome, json)?;
        }
        if self.wants(&["failover", "rolling-update", "resync", "backup", "restore"]) {
            let outcome = Box::pin(self.replicated(self.objects(3)?)).await;
            self.note(outcome, json)?;
        }
        for (name, ratio) in &self.results.ratios {
            self.progress.println(&format!("{name:<16} {ratio:>8.3}"));
        }
        if !self.results.errors.is_empty() {
            bail!(self.results.errors.join("\n"));
        }
        Ok(())
    }
}

/// Runs the selected parts, and removes their data.
pub async fn run(options: &Options, json: Option<&Path>) -> Result<()> {
    select_by_name(&PARTS, |name| *name, &options.only)?;
    let progress = Progress::new();
    let programs = programs::build_benchmark(&progress)?;
    let node = node_binary(options.node.as_deref(), &progress).await?;
    let directory = tempfile::TempDir::with_prefix_in("bench-large-", cache_directory())?;
    let results = Results {
        limits_page_cache: !options.no_cgroup,
        ..Results::default()
    };
    let disk = rustix::fs::statvfs(directory.path())?;
    let mut bench = Bench {
        free_bytes: disk.f_bavail * disk.f_frsize,
        options,
        programs,
        node,
        directory: directory.path(),
        progress: &progress,
        results,
        cgroups: RefCell::default(),
    };
    tokio::select! {
        outcome = bench.measure(json) => outcome,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    }
}
