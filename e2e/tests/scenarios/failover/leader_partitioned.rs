//! The primary and the operator leader are partitioned from all other pods, but not from the API
//! server or from clients. The leader cannot reach any candidate, so it resigns and the other
//! operator performs the failover.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::faults;
use standby_e2e::operator::{operator_leader, operator_pods};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    failover::arrange(&fixture.db, Fault::LeaderAndPrimaryGone).await?;
    fixture.reset_baseline().await?;
    let leader = operator_leader(cluster).await?;
    let mut others = operator_pods(cluster).await?;
    others.retain(|pod| pod.name_any() != leader.name_any());
    others.push(fixture.standby.clone());
    others.push(fixture.db.replica().await?);
    fixture.mark_fault();
    let mut partitions = faults::isolate(cluster, &fixture.primary, &others).await?;
    partitions.extend(faults::isolate(cluster, &leader, &others).await?);
    fixture.wait_for_failover().await?;
    fixture
        .wait_for_writes("primary and operator leader partitioned")
        .await?;
    let now = operator_leader(cluster).await?;
    ensure(now.name_any() != leader.name_any(), || {
        format!("{} is still the leader", leader.name_any())
    })?;
    drop(partitions);
    fixture.finish().await.map(drop)
}
