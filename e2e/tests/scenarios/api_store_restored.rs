//! The Kubernetes API is restored from a backup taken before a failover. The operator continues
//! above the highest epoch that the nodes have adopted, and promotes no node that is missing
//! writes.

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let backup = faults::back_up_store(cluster).await?;
    scene.look_again().await?;
    faults::kill_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.writes_go("failover after the backup").await?;
    scene.failed_over().await?;
    scene.look_again().await?;

    backup.restore(cluster).await?;
    scene.load.more(100).await?;
    scene
        .product
        .until(
            "an epoch above the lost one",
            CLUSTER_READY_TIMEOUT,
            |now| match now.epoch {
                Some(epoch) if epoch > scene.epoch() => Ok(()),
                epoch => Err(format!("epoch {epoch:?}, {:?}: {:?}", now.phase, now.why)),
            },
        )
        .await?;
    let gap = scene.writes_go("API store restored from backup").await?;
    ensure(gap < 60_000.0, || format!("writes paused for {gap:.0} ms"))?;
    scene.close().await.map(drop)
}
