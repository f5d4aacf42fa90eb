//! A database under load from the load generator, and a probe of its commit latency.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde::Serialize;
use standby_zeo_load::Committer;
use standby_zeo_transfer::Client;
use tokio::process::Command;
use tokio::task::JoinHandle;

use super::{failed, rounded};
use crate::percentile;
use standby_e2e::command;
use standby_e2e::error::{Error, Result};

/// Timeout of one run of the load generator. The longest fills a database.
const GENERATOR_TIMEOUT: Duration = Duration::from_hours(2);

/// A database that starts empty. Its clients choose their own oids, as an import does.
pub struct Database {
    pub address: String,
    next_oid: AtomicU64,
}

impl Database {
    pub fn new(address: String) -> Self {
        Self {
            address,
            next_oid: AtomicU64::new(0),
        }
    }

    pub async fn connect(&self) -> Result<Client> {
        Ok(standby_zeo_load::connect(&self.address).await?)
    }

    /// Takes unused oids. The first one ever taken is the root.
    pub fn allocate(&self, count: u64) -> Range<u64> {
        let first = self.next_oid.fetch_add(count, Ordering::Relaxed);
        first..first + count
    }

    /// Creates a binary tree of `count` objects with `revisions` revisions each.
    pub async fn fill(
        &self,
        generator: &Path,
        count: u64,
        record_bytes: usize,
        revisions: u32,
    ) -> Result<Range<u64>> {
        let oids = self.allocate(count);
        self.generate(
            generator,
            &oids,
            &format!("fill {record_bytes} {revisions}"),
        )
        .await?;
        Ok(oids)
    }

    /// Runs a subcommand of the load generator on `oids`, and returns its operations per second.
    pub async fn generate(&self, generator: &Path, oids: &Range<u64>, load: &str) -> Result<f64> {
        let mut command = Command::new(generator);
        let first = oids.start.to_string();
        let count = (oids.end - oids.start).to_string();
        command
            .args([&self.address, &first, &count])
            .args(load.split(' '));
        let output = command::output(command, GENERATOR_TIMEOUT).await?;
        output
            .trim()
            .parse()
            .map_err(failed("parse the load generator's output"))
    }
}

/// The latency of small commits, in milliseconds.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Latencies {
    commits: usize,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

/// Runs `work` while one client commits small transactions back to back. A failed commit or a lost
/// connection is an error.
pub async fn with_small_commits<T>(
    database: &Database,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, Latencies)> {
    let mut committer = Committer::open(&database.address, database.allocate(1).start).await?;
    committer.commit().await?;
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    // A task of its own, so that the CPU time of `work` does not count as latency.
    let task: JoinHandle<Result<Vec<f64>>> = tokio::spawn(async move {
        let mut times_ms = Vec::new();
        while times_ms.is_empty() || !stopped.load(Ordering::Relaxed) {
            let began = Instant::now();
            committer.commit().await?;
            times_ms.push(began.elapsed().as_secs_f64() * 1e3);
        }
        Ok::<_, Error>(times_ms)
    });
    let outcome = work.await;
    stop.store(true, Ordering::Relaxed);
    let times_ms = task.await.map_err(failed("run the small commits"))??;
    let at = |percent| rounded(percentile(&times_ms, percent).unwrap_or_default());
    let latencies = Latencies {
        commits: times_ms.len(),
        p50_ms: at(50),
        p99_ms: at(99),
        max_ms: at(100),
    };
    Ok((outcome?, latencies))
}
