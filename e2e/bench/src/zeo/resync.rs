//! The speed at which an empty node resyncs, against sequential writes to the same disk.
//!
//! The disk's sequential write speed is the mean of a measurement before and one after each resync.

use std::time::{Duration, Instant};

use serde::Serialize;
use standby_testkit::LoopbackCluster;

use super::{Setup, failed, megabytes, rounded, servers};
use crate::disk::disk_speed;
use standby_e2e::error::{Error, Result, ensure};

const OBJECTS: u64 = 250_000;
const RECORD_BYTES: usize = 4_000;
const REVISIONS: u32 = 2;
/// The smallest log, so that even a scaled-down resync needs a snapshot.
const SMALL_LOG: [&str; 2] = ["--log-retain-bytes=4194304", "--log-segment-bytes=4194304"];
/// Below this many bytes of records, the default log might still hold all of them.
const SMALL_LOG_BELOW_BYTES: u64 = 1 << 30;
const TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    Full,
    Fast,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    /// The records that the node needs: all revisions, or with fast recovery the current ones.
    records_mb: f64,
    /// From starting the process until its state is durable and current. The primary reads from its
    /// page cache.
    seconds: f64,
    mb_per_second: f64,
    /// Writing and syncing as many bytes to one file, before and after the resync.
    disk_mb_per_second: [f64; 2],
    /// The resync's speed divided by the disk's mean speed.
    ratio: f64,
}

pub async fn measure(setup: &Setup<'_>, recovery: Recovery) -> Result<Figures> {
    let objects = setup.scaled(OBJECTS);
    let (flag, revisions_sent) = match recovery {
        Recovery::Full => ("--zeo-recovery=full", REVISIONS),
        Recovery::Fast => ("--zeo-recovery=fast", 1),
    };
    let mut flags = vec![flag];
    if objects * RECORD_BYTES as u64 * u64::from(REVISIONS) < SMALL_LOG_BELOW_BYTES {
        flags.extend(SMALL_LOG);
    }
    let (mut cluster, database) = servers::pair(setup, &flags).await?;
    cluster.kill(1).map_err(failed("kill the standby"))?;
    let volume = cluster.node(1).data_dir().to_owned();
    std::fs::remove_dir_all(&volume).map_err(Error::file("remove", &volume))?;
    let alone = async {
        cluster.go_alone(0).await?;
        cluster.wait_serving(0).await
    };
    alone
        .await
        .map_err(failed("continue without the standby"))?;
    database
        .fill(&setup.generator, objects, RECORD_BYTES, REVISIONS)
        .await?;
    let bytes = objects * RECORD_BYTES as u64 * u64::from(revisions_sent);
    let released = cluster.wait(0, "a released log", |report| report.log_first > 1);
    released.await.map_err(failed("force a snapshot"))?;

    let before = disk_speed(&setup.directory, bytes)?;
    let began = Instant::now();
    let has_holes = catch_up(&mut cluster).await.map_err(failed("resync"))?;
    let seconds = began.elapsed().as_secs_f64();
    ensure(has_holes == (recovery == Recovery::Fast), || {
        format!("with {flag} the node reports has_holes = {has_holes}")
    })?;
    let after = disk_speed(&setup.directory, bytes)?;
    let speed = megabytes(bytes) / seconds;
    Ok(Figures {
        records_mb: megabytes(bytes),
        seconds: rounded(seconds),
        mb_per_second: rounded(speed),
        disk_mb_per_second: [before, after],
        ratio: rounded(speed / f64::midpoint(before, after)),
    })
}

/// Starts node 1 and waits until it is in sync. Returns whether its history has holes.
async fn catch_up(cluster: &mut LoopbackCluster) -> anyhow::Result<bool> {
    let began = Instant::now();
    cluster.start_node(1).await?;
    loop {
        // The log is empty until the snapshot is installed, and nothing is written meanwhile.
        let done = cluster.wait(1, "the snapshot", |report| {
            report.durable_index > 0 && report.applied_index >= report.commit_index.max(1)
        });
        match done.await {
            Ok(report) => return Ok(report.has_holes),
            Err(error) if began.elapsed() > TIMEOUT || !cluster.is_running(1)? => {
                return Err(error);
            }
            Err(_) => {}
        }
    }
}
