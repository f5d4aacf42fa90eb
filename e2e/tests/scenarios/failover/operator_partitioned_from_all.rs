//! The operators are partitioned from all nodes, as by a wrong `NetworkPolicy`. Writes continue,
//! and so do reads once the status reports the partition.

use std::time::Duration;

use standby_api::reasons::ConditionReason;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::operator::operator_pods;

use crate::runner::TestEnv;

const DURATION_US: i64 = 20_000_000;
const GAP_MAX_MS: f64 = 1_000.0;
/// The nodes become unreachable one by one, and kube-proxy applies a second endpoint change a
/// second later.
const READ_GAP_MAX: Duration = Duration::from_secs(3);

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let fixture = env.fixture().await?;
    let readers = fixture.db.target_of("ro").await?;
    let operators = operator_pods(cluster).await?;
    let mut partitions = Vec::new();
    for node in [
        &fixture.db.replica().await?,
        &fixture.standby,
        &fixture.primary,
    ] {
        partitions.extend(faults::isolate(cluster, node, &operators).await?);
    }
    fixture
        .db
        .wait_for_condition("Available", ConditionReason::PrimaryStateUnknown)
        .await?;
    let writes = fixture.expect_steady_writes(
        "operators partitioned from all nodes",
        DURATION_US,
        GAP_MAX_MS,
    );
    fixture.read_during(&readers, READ_GAP_MAX, writes).await?;
    drop(partitions);
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
