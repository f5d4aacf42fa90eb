//! The demo's etcd client: four writers, a reader and a watch on etcd's Go client.

use std::time::Duration;

use serde::Serialize;

use super::{Options, inject_faults, save};
use crate::application::Address;
use crate::database::Database;
use crate::default_client::{DefaultClient, Settings, WRITERS};
use crate::error::Result;
use crate::failover::Measurement;
use crate::limits::DEFAULT_CLIENT_DEADLINE_MS;
use crate::progress::Progress;
use crate::workload::Load;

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
    failed_requests: usize,
}

/// Runs the clients through the faults, and returns descriptions of the violations.
pub(super) async fn run(
    db: &Database<'_>,
    host: &str,
    options: &Options,
    progress: &Progress,
) -> Result<Vec<String>> {
    progress.println(&format!(
        "etcd's Go client with default settings connects to {}-relay on {host}: {WRITERS} writers, \
         1 reader and 1 watch",
        db.name
    ));
    let settings = Settings {
        deadline: Duration::from_millis(DEFAULT_CLIENT_DEADLINE_MS),
        observe: true,
    };
    let mut client = DefaultClient::start(db, Address::Relay, host, settings).await?;
    client.wait_for_acks(FIRST_WRITES).await?;
    let failovers = inject_faults(db, &client, host, options, progress).await?;
    let step = progress.step("reading back every acknowledged write");
    client.stop().await?;
    let failed_requests = client.failures(0).len();
    let verdict = client.finish(&db.target().await?).await?;
    step.done();
    progress.println(&format!(
        "acknowledged writes {}, lost {}; failed requests {failed_requests}; watch events missed {}, \
         duplicated {}",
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
        failed_requests,
    };
    save(&report, options)?;
    Ok(verdict.examples)
}
