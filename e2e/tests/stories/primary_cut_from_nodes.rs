//! No other node hears the primary any more, and the operator does: the standby takes over, with the replica beside it.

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
        .writes_go("a primary that only the operator hears")
        .await?;
    drop(cuts);
    scene.close().await.map(drop)
}
