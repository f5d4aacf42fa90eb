//! The operator leader is stopped with SIGSTOP, and the other operator takes over and performs a
//! failover. The old leader then resumes with stale state. It must not interfere, and the next
//! failover must work.

use kube::ResourceExt;
use standby_e2e::command::poll_until;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::operator::{OPERATOR_CONTAINER, operator_leader};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let leader = operator_leader(cluster).await?;
    let stopped = faults::stop_container(cluster, &leader, OPERATOR_CONTAINER)?;
    poll_until(
        "a new operator leader",
        FAILOVER_TIMEOUT,
        async || match operator_leader(cluster).await {
            Ok(now) if now.name_any() != leader.name_any() => Ok(()),
            Ok(now) => Err(now.name_any()),
            Err(error) => Err(error.to_string()),
        },
    )
    .await?;
    fixture.mark_fault();
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("failover with the old leader stopped")
        .await?;
    fixture.wait_for_failover().await?;
    stopped.undo();
    fixture.reset_baseline().await?;

    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("failover after the old leader resumed")
        .await?;
    fixture.wait_for_failover().await?;
    fixture.finish().await.map(drop)
}
