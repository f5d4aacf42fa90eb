//! The records that archivers leave when they start and stop, and the watch for a living one.
//!
//! Only the closing mark of the last run to start counts. So a start voids the earlier marks without
//! overwriting or deleting anything, which a bucket may forbid.

use std::time::Duration;

use standby_core::lineage::{End, Writer};
use tokio::time::{Instant, sleep_until};

use super::Archive;
use crate::activity::Activity;
use crate::catalog::Catalog;
use crate::error::Result;
use crate::format::names::{self, RunId};
use crate::format::record::{Cluster, Marker};
use crate::limits::{INTERVAL_DEFAULT_MS, WATCH_POLL_MS};

/// One of a run's records. The last one in this order is the one that counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    run: RunId,
    is_closing: bool,
    stored_ms: u64,
}

impl Archive {
    fn run_name(&self, run: RunId, is_closing: bool) -> String {
        let name = format!("{}/{}/{run}", self.cluster_id, names::RUNS);
        if is_closing {
            format!("{name}.{}", names::CLOSED)
        } else {
            name
        }
    }

    /// The runs' records, oldest first.
    async fn run_records(&self) -> Result<Vec<Record>> {
        let dir = format!("{}/{}", self.cluster_id, names::RUNS);
        let objects = self.store.list_dir(&dir).await?.objects;
        let records = objects.iter().filter_map(|object| {
            let closed = object.name.rsplit_once('.');
            let closed = closed.filter(|(_, extension)| *extension == names::CLOSED);
            Some(Record {
                run: RunId::parse(closed.map_or(&object.name, |(run, _)| run))?,
                is_closing: closed.is_some(),
                stored_ms: object.modified_ms,
            })
        });
        let mut records: Vec<_> = records.collect();
        records.sort_unstable();
        Ok(records)
    }

    async fn delete_run_records(&self, records: &[Record]) {
        let name = |record: &Record| self.run_name(record.run, record.is_closing);
        self.delete_records(records.iter().map(name).collect())
            .await;
    }

    /// Deletes the records of all runs, as far as the store allows.
    pub(super) async fn delete_runs(&self) -> Result<()> {
        self.delete_run_records(&self.run_records().await?).await;
        Ok(())
    }

    /// Records that an archiver has started.
    pub async fn open_run(&self) -> Result<RunId> {
        let earlier = self.run_records().await?;
        let run = RunId {
            sequence: earlier.last().map_or(0, |record| record.run.sequence) + 1,
            random: rand::random(),
        };
        let message = "an archiver has started".to_owned();
        self.put_record(&self.run_name(run, false), &Marker { message })
            .await?;
        self.delete_run_records(&earlier).await;
        Ok(run)
    }

    /// Records that `run` has stopped cleanly, and has left the archive at `end`.
    pub async fn close_run(&self, run: RunId, end: End) -> Result<()> {
        self.put_record(&self.run_name(run, true), &end).await
    }

    /// The closing mark that counts, and when the last run's record was written.
    async fn last_run(&self) -> Result<(Option<End>, u64)> {
        let last = self.run_records().await?.pop();
        let mut closed_at = None;
        if let Some(record) = last.filter(|record| record.is_closing) {
            closed_at = match self.get_record(&self.run_name(record.run, true)).await {
                Err(error) if error.is_unreadable() => None,
                end => end?,
            };
        }
        Ok((closed_at, last.map_or(0, |record| record.stored_ms)))
    }

    /// What the archive with this record and this listing shows of its archiver.
    pub async fn activity(&self, cluster: Option<&Cluster>, catalog: &Catalog) -> Result<Activity> {
        let (closed_at, run_ms) = self.last_run().await?;
        let interval_ms = cluster.and_then(|cluster| cluster.interval_ms);
        Ok(Activity {
            end: catalog.end(),
            closed_at,
            written_ms: catalog.stored_ms.max(run_ms),
            interval_ms: interval_ms.unwrap_or(INTERVAL_DEFAULT_MS),
        })
    }

    /// Polls the archive until it has grown since `activity`, or until its writer counts as stopped.
    pub async fn watch(&self, activity: Activity, now_ms: u64) -> Result<Writer> {
        let started = Instant::now();
        let remaining = Duration::from_millis(activity.remaining_ms(now_ms));
        let mut is_over = remaining.is_zero();
        while !is_over {
            let next = started.elapsed() + Duration::from_millis(WATCH_POLL_MS);
            sleep_until(started + next.min(remaining)).await;
            is_over = next >= remaining || self.last_run().await?.0 == Some(activity.end);
            if self.end_after(activity.end).await? > activity.end {
                return Ok(Writer::Running);
            }
        }
        Ok(Writer::Stopped)
    }
}
