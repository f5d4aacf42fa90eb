//! A paused cluster reports that it is paused and is not failed over. The failover happens once it
//! is unpaused.

use standby_api::names::ANNOTATION_PAUSED;
use standby_api::reasons::ConditionReason;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    fixture.db.annotate(ANNOTATION_PAUSED, "true").await?;
    fixture
        .db
        .wait_for_condition("Reconciling", ConditionReason::Paused)
        .await?;
    fixture.mark_fault();
    host_of(&env.cluster, &fixture.primary)?.power_off().await?;
    // Wait much longer than a failover takes, to show that none happens.
    tokio::time::sleep(std::time::Duration::from_secs(8)).await;
    fixture.expect_same_primary().await?;
    fixture.db.annotate(ANNOTATION_PAUSED, "").await?;
    fixture.wait_for_writes("paused and unpaused").await?;
    fixture.wait_for_failover().await?;
    faults::heal(&env.cluster).await?;
    fixture.finish().await.map(drop)
}
