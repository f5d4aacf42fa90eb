//! The standby's volume is full. A replica replaces it, so that the next failover promotes a node
//! that can accept writes.

use kube::ResourceExt;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let claim = scene.product.claim(&scene.standby).await?;
    let full = faults::fill(&stage.cluster, &scene.standby, &claim)?;
    scene.product.relieved(&[scene.standby.name_any()]).await?;
    scene.writes_go("standby's disk full").await?;
    scene.same_primary().await?;
    full.undo();
    scene.close().await.map(drop)
}
