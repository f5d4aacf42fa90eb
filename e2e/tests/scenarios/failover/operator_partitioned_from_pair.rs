//! The operators are partitioned from the primary and the standby, which still reach each other.
//! The status reports the primary as unreachable, no failover happens, and writes continue.

use standby_api::reasons::ConditionReason;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::operator::operator_pods;

use crate::runner::TestEnv;

/// Long enough for a leader that reaches only one host to resign, so that its successor is tested
/// too.
const DURATION_US: i64 = 20_000_000;
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let operators = operator_pods(cluster).await?;
    let mut partitions = faults::isolate(cluster, &fixture.primary, &operators).await?;
    partitions.extend(faults::isolate(cluster, &fixture.standby, &operators).await?);
    fixture.mark_fault();
    fixture
        .db
        .wait_for_condition("Available", ConditionReason::PrimaryStateUnknown)
        .await?;
    let title = "operators partitioned from primary and standby";
    fixture
        .expect_steady_writes(title, DURATION_US, GAP_MAX_MS)
        .await?;
    drop(partitions);
    fixture
        .db
        .wait_for_condition("Available", ConditionReason::AcceptsWrites)
        .await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
