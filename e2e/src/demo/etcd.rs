//! The demo's etcd clients: four writers and a watch.

use serde::Serialize;

use super::{Options, inject_faults, save};
use crate::database::Database;
use crate::error::Result;
use crate::failover::Measurement;
use crate::progress::Progress;
use crate::workload::{Load, Plan, Workload, now_us};

/// Writes to acknowledge before the first fault, so that there is data to lose.
const FIRST_WRITES: usize = 1_000;

/// The demo's JSON output.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    failovers: Vec<Measurement>,
    acknowledged_writes: usize,
    lost_writes: usize,
    watch_events_missed: usize,
    watch_events_doubled: usize,
    watch_events_untrue: usize,
    writes_in_doubt: usize,
    watch_reopened: u64,
}

/// Runs the clients through the faults, and returns descriptions of the violations.
pub(super) async fn run(
    db: &Database<'_>,
    options: &Options,
    progress: &Progress,
) -> Result<Vec<String>> {
    progress.println("4 clients are writing through the Service, and 1 is watching");
    let run = format!("demo-{}", now_us());
    let workload = Workload::start(Plan::new(db.target().await?, &run)).await?;
    workload.wait_for_acks(FIRST_WRITES).await?;
    let failovers = inject_faults(db, &workload, options, progress).await?;
    let step = progress.step("reading back every acknowledged write");
    let (_, verdict) = workload.finish().await?;
    step.done();
    progress.println(&format!(
        "acknowledged writes {}, lost {}; watch events missed {}, duplicated {}",
        verdict.acknowledged_writes,
        verdict.lost_writes,
        verdict.watch_events_missed,
        verdict.watch_events_doubled,
    ));
    let report = Report {
        failovers,
        acknowledged_writes: verdict.acknowledged_writes,
        lost_writes: verdict.lost_writes,
        watch_events_missed: verdict.watch_events_missed,
        watch_events_doubled: verdict.watch_events_doubled,
        watch_events_untrue: verdict.watch_events_untrue,
        writes_in_doubt: verdict.writes_in_doubt,
        watch_reopened: verdict.watch_reopened,
    };
    save(&report, options)?;
    Ok(verdict.examples)
}
