//! The primary is partitioned from the other nodes but not from the operator. The standby takes
//! over, with the replica as its standby.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::scene::Scene;
use standby_e2e::workload::Load;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let others = [scene.standby.clone(), scene.product.replica().await?];
    scene.strike();
    let cuts = faults::isolate(cluster, &scene.primary, &others).await?;
    scene.load.more(1).await?;
    scene.failed_over().await?;
    scene
        .writes_go("primary partitioned from the other nodes")
        .await?;
    drop(cuts);
    scene.close().await.map(drop)
}
