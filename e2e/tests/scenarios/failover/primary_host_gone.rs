//! The primary's host loses power without closing any connection. The standby takes over, and the
//! old primary rejoins as a follower when its host returns.

use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::fixture::start_workload;

use crate::runner::TestEnv;

/// A few seconds' worth of writes.
const WRITES_MEANWHILE: usize = 600;
/// Allows for a few real status changes.
const STATUS_WRITES_MAX: u64 = 12;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let workload = start_workload(&db).await?;

    failover::arrange(&db, Fault::PrimaryHostGone).await?;
    let (measurement, _) = failover::measure(&db, &*workload, Fault::PrimaryHostGone).await?;
    eprintln!("{}", failover::timeline(&measurement));
    ensure(measurement.from != measurement.to, || {
        format!("{} is still primary", measurement.from)
    })?;

    // The details about the unreachable host change on every reconcile. That must not cause status
    // writes.
    let before = env.cluster.api.status_writes().await?;
    workload.wait_for_acks(WRITES_MEANWHILE).await?;
    let written = env.cluster.api.status_writes().await? - before;
    ensure(before > 0 && written <= STATUS_WRITES_MAX, || {
        format!("the status was written {written} times during {WRITES_MEANWHILE} client writes")
    })?;

    failover::heal(&db, &measurement).await?;
    workload.finish_clean(&env.namespace).await.map(drop)
}
