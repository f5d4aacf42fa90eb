//! The primary's process is killed under load. The standby takes over, no acknowledged write is
//! lost, and the old primary rejoins as a follower.

use standby_api::NodeRole;
use standby_api::reasons::EventReason;
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::fixture::start_workload;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let workload = start_workload(&db).await?;

    let (measurement, _) = failover::measure(&db, &*workload, Fault::PrimaryKilled).await?;
    eprintln!("{}", failover::timeline(&measurement));
    ensure(measurement.from != measurement.to, || {
        format!("{} is still primary", measurement.from)
    })?;
    db.wait_for_event(EventReason::Failover).await?;
    for step in [
        "detected",
        "recorded",
        "promoted",
        "announced",
        "synchronous",
    ] {
        let series = format!("standby_operator_failover_step_seconds_count{{step=\"{step}\"}}");
        db.wait_for_metric(&series).await?;
    }

    failover::heal(&db, &measurement).await?;
    let status = db.status().await?;
    let old = status
        .nodes
        .iter()
        .find(|node| node.name == measurement.from);
    ensure(
        old.is_some_and(|node| node.role != NodeRole::Primary),
        || format!("the old primary is {old:?}"),
    )?;

    workload.finish_clean(&env.namespace).await.map(drop)
}
