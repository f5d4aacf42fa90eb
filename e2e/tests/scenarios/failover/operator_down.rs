//! Writes continue while no operator is running. When the operator returns, it leaves the view
//! unchanged.

use standby_e2e::error::{Result, ensure};
use standby_e2e::fixture::start_workload;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::operator::scale_operator;
use standby_workload::now_us;

use crate::runner::TestEnv;

/// Longer than any lease or heartbeat of the operator.
const OUTAGE_US: i64 = 20_000_000;
/// The outage must not affect writes.
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let epoch = db.status().await?.epoch;
    let workload = start_workload(&db).await?;
    workload.wait_for_acks(200).await?;

    let at_us = now_us();
    scale_operator(&env.cluster, 0).await?;
    while now_us() - at_us < OUTAGE_US {
        workload.wait_for_acks(100).await?;
    }
    scale_operator(&env.cluster, 2).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    workload.wait_for_acks(200).await?;

    let gap = workload.report_gap("operator down", at_us)?;
    ensure(gap < GAP_MAX_MS, || {
        format!("writes paused for {gap} ms while no operator was running")
    })?;
    let now = db.status().await?.epoch;
    ensure(now == epoch, || {
        format!("the returning operator changed the epoch from {epoch:?} to {now:?}")
    })?;
    workload.finish_clean(&env.namespace).await.map(drop)
}
