//! The demo's ZODB application: a bank on unmodified ZEO clients.

use standby_e2e_base::output::save;
use standby_workload::report::ZeoReport;

use super::{Options, inject_faults};
use standby_e2e::database::Database;
use standby_e2e::error::Result;
use standby_e2e::load::zeo::{BankLoad, Violation, check};
use standby_e2e::progress::Progress;
use standby_workload::Load;

/// Commits to acknowledge before the first fault, so that there is data to lose.
const FIRST_WRITES: usize = 100;

/// Runs the clients through the faults, and returns descriptions of the violations.
pub(super) async fn run(
    db: &Database<'_>,
    host: &str,
    options: &Options,
    progress: &Progress,
) -> Result<Vec<String>> {
    progress.println(&format!(
        "3 ZEO clients are committing bank transfers, a shared counter and blobs, and 3 more are \
         reading\nthey have default settings, and connect to {}-relay on {host}",
        db.name
    ));
    let load = BankLoad::start_through_relay(db, host).await?;
    load.wait_for_acks(FIRST_WRITES).await?;
    let failovers = inject_faults(db, &load, host, options, progress).await?;
    let step = progress.step("auditing the bank on every node and in every cache");
    let history = load.finish().await?;
    let verdict = check(&history);
    step.done();
    let report = ZeoReport {
        failovers,
        acknowledged_writes: verdict.acknowledged,
        lost_writes: verdict.count(Violation::LostCommit),
        writes_in_doubt: verdict.in_doubt,
        reads: verdict.reads,
        stale_reads: [
            Violation::InconsistentRead,
            Violation::StaleRead,
            Violation::StaleCache,
        ]
        .map(|kind| verdict.count(kind))
        .iter()
        .sum(),
        violations: verdict.violations.values().sum(),
    };
    progress.println(&format!(
        "acknowledged commits {}, lost {}, in doubt {}; reads {}, stale {}; sum of all balances {}",
        report.acknowledged_writes,
        report.lost_writes,
        report.writes_in_doubt,
        report.reads,
        report.stale_reads,
        history.ledger.state.balances.iter().sum::<i64>(),
    ));
    save(&report, options.json.as_deref())?;
    Ok(verdict.examples)
}
