//! The demo's etcd client: four writers, a reader and a watch on etcd's Go client.

use std::time::Duration;

use standby_e2e_base::output::save;
use standby_workload::report::EtcdReport;

use super::{Options, inject_faults};
use standby_e2e::database::Database;
use standby_e2e::error::Result;
use standby_e2e::limits::DEFAULT_CLIENT_DEADLINE_MS;
use standby_e2e::load::application::Address;
use standby_e2e::load::default_client::{DefaultClient, Settings, WRITERS};
use standby_e2e::progress::Progress;
use standby_workload::Load;

/// Writes to acknowledge before the first fault, so that there is data to lose.
const FIRST_WRITES: usize = 1_000;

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
    let report = EtcdReport::new(failovers, &verdict, failed_requests);
    save(&report, options.json.as_deref())?;
    Ok(verdict.examples)
}
