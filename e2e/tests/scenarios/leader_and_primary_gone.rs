//! The host that runs both the primary and the operator leader loses power. The other operator
//! becomes leader and performs the failover.

use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::fixture::start_workload;
use standby_e2e::operator::operator_leader;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let workload = start_workload(&db).await?;
    let fault = Fault::LeaderAndPrimaryGone;
    failover::arrange(&db, fault).await?;

    let leader = operator_leader(&env.cluster).await?;
    let (measurement, _) = failover::measure(&db, &*workload, fault).await?;
    eprintln!("{}", failover::timeline(&measurement));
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
