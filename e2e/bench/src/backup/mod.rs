//! `bench backup`: what archiving costs the writers, the recovery point, the archiver's memory, and
//! a restore against etcd's. Nodes, archiver and S3 server are processes on loopback, without TLS.

mod archiving;
mod restore;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use standby_testkit::{Archiver, LoopbackCluster};

use self::archiving::{Memory, PutRound};
use self::restore::RestoreRound;
use super::{existing_file, percentile, save};
use standby_e2e::error::{Error, Result};
use standby_e2e::paths::cache_directory;
use standby_e2e::programs::{self, Programs};
use standby_e2e::progress::Progress;
use standby_e2e::s3::{BUCKET, S3Server};

/// The options of `bench backup`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The number of rounds of puts and of restores. The median is reported.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of puts in one round on one cluster.
    #[arg(long, default_value_t = 150_000, value_parser = clap::value_parser!(u32).range(100..))]
    puts: u32,
    /// The data sizes in MB at which the archiver's memory is measured, ascending. The first is
    /// also restored.
    #[arg(long, value_name = "MB", value_delimiter = ',', default_values_t = [200, 2_000],
          value_parser = clap::value_parser!(u32).range(1..))]
    sizes: Vec<u32>,
    /// The archiver's interval in milliseconds.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..))]
    interval_ms: u32,
    /// Run this standby-node instead of compiling a release build.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    /// `put-100`: throughput with archiving divided by throughput without. `restore`: etcd's time
    /// until it answers a read divided by Standby's, both from local files.
    ratios: BTreeMap<&'static str, f64>,
    interval_ms: u32,
    /// The longest time for which a committed write could not be restored.
    rpo_ms: f64,
    memory: Vec<Memory>,
    puts: Vec<PutRound>,
    restores: Vec<RestoreRound>,
}

/// What the measurements share.
struct Bench<'a> {
    options: &'a Options,
    programs: Programs,
    node: PathBuf,
    directory: &'a Path,
    store: S3Server,
}

impl Bench<'_> {
    async fn cluster(&self, nodes: usize) -> anyhow::Result<LoopbackCluster> {
        LoopbackCluster::start(&self.node, nodes, Some(self.directory)).await
    }

    fn store_flags(&self, prefix: &str) -> Vec<String> {
        self.store.flags(&format!("s3://{BUCKET}/{prefix}"))
    }

    /// A cluster with its first base backup. Objects are encrypted, which is the costlier case.
    async fn archived(
        &self,
        nodes: usize,
        prefix: &str,
    ) -> anyhow::Result<(LoopbackCluster, Archiver)> {
        let mut cluster = self.cluster(nodes).await?;
        cluster.enable_backups().await?;
        let mut flags = self.store_flags(prefix);
        flags.extend([
            format!("--interval={}ms", self.options.interval_ms),
            self.keys_flag()?,
        ]);
        let archiver = cluster.start_archiver(&flags).await?;
        archiver.catch_up(&cluster).await?;
        Ok((cluster, archiver))
    }

    fn keys_flag(&self) -> anyhow::Result<String> {
        let keys = self.directory.join("keys");
        if !keys.exists() {
            std::fs::create_dir(&keys)?;
            std::fs::write(keys.join("bench"), "0".repeat(64))?;
        }
        Ok(format!("--encryption-dir={}", keys.display()))
    }

    async fn measure(&self, progress: &Progress) -> anyhow::Result<Results> {
        let step = progress.step("puts with and without archiving");
        let mut results = Results {
            interval_ms: self.options.interval_ms,
            puts: Box::pin(self.puts()).await?,
            ..Results::default()
        };
        step.done();
        let step = progress.step("the recovery point");
        results.rpo_ms = self.recovery_point().await?;
        step.done();
        let (cluster, mut archiver) = self.archived(1, "sizes").await?;
        let mut written_mb = 0;
        for &size_mb in &self.options.sizes {
            let step = progress.step(&format!("archiving {size_mb} MB"));
            results
                .memory
                .push(archiving::grow(&cluster, &mut archiver, written_mb..size_mb).await?);
            step.done();
            if std::mem::replace(&mut written_mb, size_mb) == 0 {
                let step = progress.step(&format!("restoring {size_mb} MB"));
                results.restores = self.restores(&cluster, "sizes").await?;
                step.done();
            }
        }
        let median = |ratios: Vec<f64>| percentile(&ratios, 50).context("no round was run");
        let puts = median(results.puts.iter().map(PutRound::ratio).collect())?;
        let restore = median(results.restores.iter().map(RestoreRound::ratio).collect())?;
        results.ratios = BTreeMap::from([("put-100", puts), ("restore", restore)]);
        Ok(results)
    }
}

/// Runs the benchmark.
pub async fn run(options: &Options, json: Option<&Path>) -> Result<()> {
    if !options.sizes.is_sorted() {
        return Err(Error::Unexpected("--sizes must be ascending".to_owned()));
    }
    let progress = Progress::new();
    let programs = programs::build_benchmark(&progress)?;
    let node = crate::node_binary(options.node.as_deref(), &progress).await?;
    let cache = cache_directory();
    let directory =
        tempfile::tempdir_in(&cache).map_err(Error::file("create a directory in", &cache))?;
    let bench = Bench {
        options,
        programs,
        node,
        directory: directory.path(),
        store: S3Server::start(Ipv4Addr::LOCALHOST.into(), &progress).await?,
    };
    let outcome = tokio::select! {
        outcome = Box::pin(bench.measure(&progress)) => outcome,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    let results = outcome.map_err(|error| Error::Unexpected(format!("{error:#}")))?;
    progress.println(&format!(
        "put-100: {:.2} times the throughput without archiving\nrestore: {:.2} times as fast as \
         etcd\nrecovery point: at most {:.0} ms behind, with an interval of {} ms",
        results.ratios["put-100"], results.ratios["restore"], results.rpo_ms, results.interval_ms
    ));
    for Memory { data_mb, peak_mib } in &results.memory {
        progress.println(&format!(
            "archiver at {data_mb} MB: {peak_mib:.1} MiB at its peak"
        ));
    }
    save(&results, json)
}
