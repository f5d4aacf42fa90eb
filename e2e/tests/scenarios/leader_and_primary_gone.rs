//! The host that runs both the primary and the operator leader loses power. The other operator
//! becomes leader and performs the failover, whose record includes the time without a leader.

use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::fixture::start_workload;
use standby_e2e::operator::operator_leader;

use crate::runner::TestEnv;

/// A lower bound of the time until another operator leads, since the lease lasts 3 s.
const LEADERLESS_MIN_MS: i64 = 1_000;
/// How much later than the writers the operator may learn that writes have resumed.
const ERROR_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let workload = start_workload(&db).await?;
    let fault = Fault::LeaderAndPrimaryGone;
    failover::arrange(&db, fault).await?;

    let leader = operator_leader(&env.cluster).await?;
    let (measurement, record) = failover::measure(&db, &*workload, fault).await?;
    eprintln!("{}", failover::timeline(&measurement));
    // Writers pause longer than the primary is missing, until their hosts route to the new one.
    let record = record.and_then(|it| it.total_ms.zip(it.unavailable_ms));
    eprintln!("       totalMs and unavailableMs: {record:?}");
    let is_plausible = |(total, unavailable): (i64, i64)| {
        let unavailable_ms = f64::from(i32::try_from(unavailable).unwrap_or(i32::MAX));
        unavailable >= total + LEADERLESS_MIN_MS
            && unavailable_ms <= measurement.gap_ms + ERROR_MAX_MS
    };
    ensure(record.is_some_and(is_plausible), || {
        format!(
            "{record:?} does not match a pause of {} ms",
            measurement.gap_ms
        )
    })?;
    let now = operator_leader(&env.cluster).await?;
    ensure(now.metadata.name != leader.metadata.name, || {
        format!(
            "{:?} is still the leader on a powered-off host",
            leader.metadata.name
        )
    })?;

    failover::heal(&db, &measurement).await?;
    workload.finish_clean(&env.namespace).await.map(drop)
}
