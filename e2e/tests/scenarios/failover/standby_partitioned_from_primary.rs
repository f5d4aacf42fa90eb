//! The standby is partitioned from the primary, first in both directions and then in each. A
//! replica replaces the standby. The primary stays, because the operator can still reach it.

use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;

    let both = faults::partition_pods(cluster, &fixture.primary, &fixture.standby).await?;
    fixture
        .wait_for_writes("standby partitioned from the primary")
        .await?;
    fixture.expect_same_primary().await?;
    drop(both);
    fixture.reset_baseline().await?;

    let acknowledgements =
        faults::drop_pod_traffic(cluster, &fixture.standby, &fixture.primary).await?;
    fixture
        .wait_for_writes("standby-to-primary packets dropped")
        .await?;
    fixture.expect_same_primary().await?;
    acknowledgements.undo();
    fixture.reset_baseline().await?;

    let entries = faults::drop_pod_traffic(cluster, &fixture.primary, &fixture.standby).await?;
    fixture
        .wait_for_writes("primary-to-standby packets dropped")
        .await?;
    fixture.expect_same_primary().await?;
    entries.undo();
    fixture.finish().await.map(drop)
}
