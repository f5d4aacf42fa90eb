//! The primary is partitioned from the other nodes but not from the operator. The standby takes
//! over, with the replica as its standby.

use standby_e2e::error::Result;
use standby_e2e::faults;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let others = [fixture.standby.clone(), fixture.db.replica().await?];
    fixture.mark_fault();
    let partitions = faults::isolate(cluster, &fixture.primary, &others).await?;
    fixture.load.wait_for_acks(1).await?;
    fixture.wait_for_failover().await?;
    fixture
        .wait_for_writes("primary partitioned from the other nodes")
        .await?;
    drop(partitions);
    fixture.finish().await.map(drop)
}
