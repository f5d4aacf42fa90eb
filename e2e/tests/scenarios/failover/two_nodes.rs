//! In a two-node cluster, the standby's host loses power. With `Strict` durability, writes pause
//! until it returns. With `Available`, the primary continues alone and reports `Degraded` until
//! then.

use standby_api::reasons::ConditionReason;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};
use standby_e2e::fixture::STALL_US;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let text = two("strict", "Strict");
    let mut fixture = env.fixture_with(&text).await?;
    fixture.mark_fault();
    host_of(cluster, &fixture.standby)?.power_off().await?;
    fixture.wait_for_write_stall(STALL_US).await?;
    fixture
        .db
        .wait_for_condition("Available", ConditionReason::SynchronousNodeFailed)
        .await?;
    faults::heal(cluster).await?;
    fixture
        .wait_for_writes("two nodes, Strict, standby down")
        .await?;
    fixture.finish().await?;

    let text = two("available", "Available");
    let mut fixture = env.fixture_with(&text).await?;
    fixture.mark_fault();
    host_of(cluster, &fixture.standby)?.power_off().await?;
    fixture
        .wait_for_writes("two nodes, Available, standby down")
        .await?;
    fixture
        .db
        .wait_for_condition("Safe", ConditionReason::Degraded)
        .await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}

fn two(name: &str, durability: &str) -> String {
    format!(
        "apiVersion: standby.dev/v1alpha1\n\
         kind: StandbyCluster\n\
         metadata:\n  name: {name}\n\
         spec:\n  instances: 2\n  durability: {durability}\n  storage:\n    size: 1Gi\n"
    )
}
