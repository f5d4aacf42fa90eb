//! The operators are partitioned from the primary, but the standby still reaches it. No failover
//! happens, and writes are unaffected.

use standby_api::reasons::ConditionReason;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::operator::operator_pods;

use crate::runner::TestEnv;

/// Much longer than the failure detection threshold.
const DURATION_US: i64 = 15_000_000;
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let operators = operator_pods(&env.cluster).await?;
    let partitions = faults::isolate(&env.cluster, &fixture.primary, &operators).await?;
    fixture.mark_fault();
    let title = "operators partitioned from the primary";
    fixture
        .expect_steady_writes(title, DURATION_US, GAP_MAX_MS)
        .await?;
    let db = &fixture.db;
    db.wait_for_condition("Available", ConditionReason::PrimaryUnreachableFromOperator)
        .await?;
    fixture.expect_same_primary().await?;
    drop(partitions);
    fixture.finish().await.map(drop)
}
