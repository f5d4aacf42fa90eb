//! A store for a test, and the commands that read it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use standby_control::archive::{ARCHIVE_IN_USE, NO_ARCHIVE, RESTORED, SURVEYED, VERIFIED};
use standby_node::replication::unix_ms;
use standby_testkit::{Archiver, ClusterSpec, LoopbackCluster, Polling};
use tempfile::TempDir;
use tokio::process::Command;

use crate::snapshot::SHORT_LOG;
use crate::support::{SMALL_SEGMENTS, binary, client, start_with};
use crate::workload::Workload;

const TIMEOUT: Duration = Duration::from_mins(2);

pub struct Bucket {
    dir: TempDir,
    /// The flags that name the store.
    pub flags: Vec<String>,
    runs: AtomicU32,
}

/// A command's termination message.
pub struct Outcome {
    pub json: serde_json::Value,
}

impl Outcome {
    #[track_caller]
    pub fn assert(&self, reason: &str, text: &str) {
        let message = self.json["message"].as_str().unwrap_or_default();
        assert!(
            self.json["reason"] == reason && message.contains(text),
            "{}",
            self.json
        );
    }
}

impl Bucket {
    /// A directory.
    pub fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("bucket")).expect("a directory");
        let flags = vec![format!("--url={}/bucket", dir.path().display())];
        Self {
            dir,
            flags,
            runs: AtomicU32::new(0),
        }
    }

    /// A directory whose objects are encrypted with the key `first`.
    pub fn encrypted() -> Self {
        let mut bucket = Self::new();
        let keys = bucket.scratch("keys");
        fs::create_dir(&keys).expect("a directory");
        fs::write(keys.join("first"), "1".repeat(64)).expect("write");
        bucket
            .flags
            .push(format!("--encryption-dir={}", keys.display()));
        bucket
    }

    /// Makes `second` the key for new objects.
    pub fn rotate_key(&self) {
        fs::write(self.scratch("keys/second"), "2".repeat(64)).expect("write");
        fs::write(self.scratch("keys/current"), "second\n").expect("write");
    }

    /// A path next to the objects, which are in `bucket`.
    pub fn scratch(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The entries of a directory of the cluster's first history, sorted.
    pub fn list(&self, dir: &str) -> Vec<PathBuf> {
        let history = self.scratch("bucket/loopback/h-00000000000000000000");
        let entries = fs::read_dir(history.join(dir)).into_iter().flatten();
        let mut paths: Vec<_> = entries.map(|entry| entry.expect("listed").path()).collect();
        paths.sort();
        paths
    }

    /// Starts an archiver, with a short interval unless `flags` has one.
    pub async fn archiver(&self, cluster: &LoopbackCluster, flags: &[&str]) -> Archiver {
        let has_interval = flags.iter().any(|flag| flag.starts_with("--interval"));
        let interval = (!has_interval).then_some("--interval=50ms");
        let own = flags.iter().copied().chain(interval).map(str::to_owned);
        let flags: Vec<_> = own.chain(self.flags.clone()).collect();
        cluster
            .start_archiver(&flags)
            .await
            .expect("start the archiver")
    }

    /// Runs `restore`, `survey` or `verify` in a new directory.
    pub async fn run<W: Workload>(&self, command: &str, flags: &[&str]) -> Outcome {
        self.run_in::<W>(command, &self.new_dir(), flags).await
    }

    fn new_dir(&self) -> PathBuf {
        self.scratch(&format!(
            "data-{}",
            self.runs.fetch_add(1, Ordering::Relaxed)
        ))
    }

    pub async fn run_in<W: Workload>(&self, command: &str, dir: &Path, flags: &[&str]) -> Outcome {
        let log = dir.with_extension("json");
        let mut run = Command::new(binary());
        run.args([command, W::INTERFACE.flag()])
            .args(&self.flags)
            .args(flags);
        if command != "survey" {
            run.arg("--data-dir").arg(dir);
        }
        run.arg("--termination-log").arg(&log);
        let output = tokio::time::timeout(TIMEOUT, run.kill_on_drop(true).output()).await;
        let output = output.expect("it ends in time").expect("start");
        let errors = String::from_utf8_lossy(&output.stderr);
        let json: serde_json::Value =
            serde_json::from_slice(&fs::read(log).expect(&errors)).expect("JSON");
        let succeeded = [RESTORED, VERIFIED, SURVEYED, NO_ARCHIVE, ARCHIVE_IN_USE]
            .iter()
            .any(|reason| json["reason"] == *reason);
        assert_eq!(output.status.success(), succeeded, "{json}: {errors}");
        Outcome { json }
    }

    /// Restores a volume, and starts a cluster whose first primary has it.
    pub async fn restore<W: Workload>(&self, flags: &[&str], nodes: usize) -> LoopbackCluster {
        let dir = self.new_dir();
        self.run_in::<W>("restore", &dir, flags)
            .await
            .assert(RESTORED, "restored");
        start_on::<W>(&dir, nodes).await
    }
}

pub async fn start_on<W: Workload>(restored: &Path, nodes: usize) -> LoopbackCluster {
    let spec = ClusterSpec {
        interface: W::INTERFACE,
        nodes,
        flags: &[SMALL_SEGMENTS],
        restored: Some(restored),
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(binary(), spec).await;
    let cluster = cluster.expect("start the restored cluster");
    // A ZEO primary begins the new history before it admits a writer.
    client::<W>(&cluster, 0).await;
    cluster
}

/// The name of the oldest base backup, as `backups` prints it.
pub async fn first_base(bucket: &Bucket) -> String {
    let listed = Command::new(binary())
        .arg("backups")
        .args(&bucket.flags)
        .output()
        .await;
    let listed = String::from_utf8(listed.expect("run").stdout).expect("text");
    let name = listed
        .split_once("    base ")
        .and_then(|(_, rest)| rest.split_once(':'));
    name.expect(&listed).0.to_owned()
}

/// An empty cluster with its first base backup, the archiver, and a client.
pub async fn archived<W: Workload>(
    bucket: &Bucket,
    nodes: usize,
    flags: &[&str],
) -> (LoopbackCluster, Archiver, W) {
    let mut cluster = start_with::<W>(nodes, &SHORT_LOG).await;
    cluster.enable_backups().await.expect("push");
    let writer = client::<W>(&cluster, 0).await;
    let archiver = bucket.archiver(&cluster, flags).await;
    archiver.catch_up(&cluster).await.expect("a base backup");
    (cluster, archiver, writer)
}

/// Returns a time that separates the writes before the call from those after it.
pub async fn time_between_writes(archiver: &Archiver) -> String {
    let time = unix_ms() + standby_core::CLOCK_EVERY_MS;
    let passed = archiver.wait("the time", |report| report.complete_until_unix_ms > time);
    passed.await.expect("an idle archive stays current");
    standby_archive::rfc3339(time)
}

/// Polls until `check` finds something.
pub async fn eventually<T>(what: &str, check: impl AsyncFn() -> Option<T>) -> T {
    let found = Polling::new(TIMEOUT, 20).find(what, async || Ok(check().await));
    found.await.expect("found in time")
}

/// Stops an archiver cleanly.
pub async fn stop(archiver: Archiver) {
    super::faults::signal(
        archiver.pid().expect("running"),
        rustix::process::Signal::TERM,
    );
    assert!(archiver.wait_for_exit().await.expect("it exits").success());
}

/// Copies a directory.
pub async fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-R").args([from, to]).status().await;
    assert!(copied.expect("run").success());
}
