//! The measurements of a running archiver: put throughput, recovery point and memory.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use rand::Rng as _;
use serde::Serialize;
use standby_testkit::{Archiver, LoopbackCluster};

use super::Bench;
use crate::etcd;
use crate::processes::ProcessMeter;

/// The size of the values that grow the data. They are random, so they do not compress.
const VALUE_BYTES: usize = 1_000;
/// The number of clients that write them.
const WRITERS: u32 = 100;
/// The recovery point is measured over this many uploads.
const RPO_INTERVALS: u32 = 4;

/// Puts per second in one round.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PutRound {
    without_archiving: f64,
    with_archiving: f64,
    /// The archiver's CPU use meanwhile, in percent of one core.
    archiver_processor_percent: f64,
}

impl PutRound {
    pub(super) fn ratio(&self) -> f64 {
        self.with_archiving / self.without_archiving
    }
}

/// The archiver's peak resident memory after it has archived the log and a base backup.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Memory {
    pub data_mb: u32,
    pub peak_mib: f64,
}

impl Bench<'_> {
    /// Runs `bench etcd`'s load of 100 clients on two clusters in turn.
    pub(super) async fn puts(&self) -> anyhow::Result<Vec<PutRound>> {
        let (plain, (backed_up, archiver)) =
            (self.cluster(2).await?, self.archived(2, "puts").await?);
        let load = format!(
            "--conns=100 --clients=100 put --total={} --key-size=8 --val-size=256 \
             --key-space-size=100000",
            self.options.puts
        );
        let run = async |cluster: &LoopbackCluster| {
            let meter = ProcessMeter::begin(archiver.pid()?)?;
            let started = Instant::now();
            let report = etcd::once(&self.programs, &cluster.client_url(0), &load).await?;
            let usage = meter.end(started.elapsed().as_secs_f64())?;
            // The last upload must not fall into the other cluster's run.
            archiver.catch_up(&backed_up).await?;
            anyhow::Ok((report.per_second, usage.cpu_percent))
        };
        let mut rounds = Vec::new();
        for round in 0..self.options.rounds {
            // The second run finds warmer caches, or a fuller disk.
            let early = if round % 2 == 0 {
                Some(run(&plain).await?)
            } else {
                None
            };
            let (with_archiving, archiver_processor_percent) = run(&backed_up).await?;
            let (without_archiving, _) = match early {
                Some(early) => early,
                None => run(&plain).await?,
            };
            rounds.push(PutRound {
                without_archiving,
                with_archiving,
                archiver_processor_percent,
            });
        }
        Ok(rounds)
    }

    /// Writes steadily, and returns the longest time from the start of a put until it is archived.
    pub(super) async fn recovery_point(&self) -> anyhow::Result<f64> {
        let (cluster, archiver) = self.archived(2, "rpo").await?;
        let mut client = cluster.client(0).await;
        let interval = Duration::from_millis(self.options.interval_ms.into());
        let end = Instant::now() + interval * RPO_INTERVALS;
        let mut waiting = VecDeque::new();
        let mut longest = Duration::ZERO;
        while Instant::now() < end || !waiting.is_empty() {
            let started = Instant::now();
            anyhow::ensure!(
                started < end + interval * RPO_INTERVALS,
                "archiving has stalled"
            );
            if started < end {
                client.put("key", "value", None).await?;
                waiting.push_back((cluster.fresh_report(0).await?.commit_index, started));
            }
            let restorable = archiver.wait("its index", |_| true).await?.archived_index;
            while let Some((_, started)) = waiting.pop_front_if(|(index, _)| *index <= restorable) {
                longest = longest.max(started.elapsed());
            }
        }
        Ok(longest.as_secs_f64() * 1e3)
    }
}

/// Writes the megabytes in `range`, and then takes a base backup of everything.
pub(super) async fn grow(
    cluster: &LoopbackCluster,
    archiver: &mut Archiver,
    range: Range<u32>,
) -> anyhow::Result<Memory> {
    let per_mb = 1_000_000 / u64::try_from(VALUE_BYTES)?;
    let keys = u64::from(range.start) * per_mb..u64::from(range.end) * per_mb;
    let client = cluster.client(0).await;
    let writers = (0..WRITERS).map(|writer| {
        let mut client = client.kv_client();
        let keys = keys.clone();
        async move {
            for key in keys.skip(writer as usize).step_by(WRITERS as usize) {
                let mut value = vec![0; VALUE_BYTES];
                rand::rng().fill_bytes(&mut value);
                client.put(format!("key-{key:010}"), value, None).await?;
            }
            anyhow::Ok(())
        }
    });
    try_join_all(writers).await?;
    archiver.catch_up(cluster).await?;
    archiver.take_base().await?;
    Ok(Memory {
        data_mb: range.end,
        peak_mib: ProcessMeter::begin(archiver.pid()?)?.end(1.0)?.peak_mib,
    })
}
