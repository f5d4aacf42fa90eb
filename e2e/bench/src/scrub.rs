//! `bench scrub`: the latency of puts while all three nodes scrub at the default rate, and while none
//! does. The nodes are processes on loopback, and share one disk.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::Rng as _;
use serde::Serialize;
use standby_e2e::error::{Error, Result};
use standby_e2e::paths::cache_directory;
use standby_e2e::progress::Progress;
use standby_testkit::LoopbackCluster;

use crate::{existing_file, node_binary, percentile, save};

/// A pass reads this much in the state, and again in the log.
const DATA_MIB: u32 = 24;

/// The options of `bench scrub`.
#[derive(clap::Args)]
pub struct Options {
    /// The number of passes. Each is followed by as much time without one.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=20))]
    rounds: u32,
    /// Run this standby-node instead of compiling a release build.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    scrubbing_p99_ms: f64,
    idle_p99_ms: f64,
    ratio: f64,
}

/// Runs the benchmark.
pub async fn run(options: &Options, json: Option<&Path>) -> Result<()> {
    let progress = Progress::new();
    let node = node_binary(options.node.as_deref(), &progress).await?;
    let results = Box::pin(measure(&node, options.rounds))
        .await
        .map_err(|error| Error::Unexpected(format!("{error:#}")))?;
    progress.println(&format!(
        "put p99: {:.3} ms during a scrub, {:.3} ms otherwise",
        results.scrubbing_p99_ms, results.idle_p99_ms
    ));
    save(&results, json)
}

async fn measure(node: &Path, rounds: u32) -> anyhow::Result<Results> {
    let mut cluster = LoopbackCluster::start(node, 3, Some(&cache_directory())).await?;
    let mut client = cluster.client(0).await.kv_client();
    for key in 0..DATA_MIB {
        let mut value = vec![0; 1 << 20];
        rand::rng().fill_bytes(&mut value);
        client.put(key.to_string(), value, None).await?;
    }
    let mut write = async |latencies_ms: &mut Vec<f64>| loop {
        let started = Instant::now();
        if let Err(error) = client.put("key", [0; 256], None).await {
            break error;
        }
        latencies_ms.push(started.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    let mut scrubbing = Vec::new();
    let mut idle = Vec::new();
    for round in 0..rounds {
        let request = round.to_string();
        let started = Instant::now();
        tokio::select! {
            error = write(&mut scrubbing) => return Err(error.into()),
            reports = cluster.scrub(&request, 0) => reports?,
        };
        if let Ok(error) = tokio::time::timeout(started.elapsed(), write(&mut idle)).await {
            return Err(error.into());
        }
    }
    let p99 = |latencies| percentile(latencies, 99).context("no put was acknowledged");
    let scrubbing_p99_ms = p99(&scrubbing)?;
    let idle_p99_ms = p99(&idle)?;
    Ok(Results {
        scrubbing_p99_ms,
        idle_p99_ms,
        ratio: scrubbing_p99_ms / idle_p99_ms,
    })
}
