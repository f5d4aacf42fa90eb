//! The Kubernetes API is restored from a backup taken before a failover. The operator continues
//! above the highest epoch that the nodes have adopted, and promotes no node that is missing
//! writes.

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let backup = faults::back_up_store(cluster).await?;
    fixture.reset_baseline().await?;
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_writes("failover after the backup").await?;
    fixture.wait_for_failover().await?;
    fixture.reset_baseline().await?;

    backup.restore(cluster).await?;
    fixture.load.wait_for_acks(100).await?;
    fixture
        .db
        .wait_for_status(
            "an epoch above the lost one",
            CLUSTER_READY_TIMEOUT,
            |now| match now.epoch {
                Some(epoch) if epoch > fixture.epoch() => Ok(()),
                epoch => Err(format!("epoch {epoch:?}, {:?}: {:?}", now.phase, now.why)),
            },
        )
        .await?;
    let gap = fixture
        .wait_for_writes("API store restored from backup")
        .await?;
    ensure(gap < 60_000.0, || format!("writes paused for {gap:.0} ms"))?;
    fixture.finish().await.map(drop)
}
