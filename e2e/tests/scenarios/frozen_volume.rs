//! The primary's disk hangs while its process still answers heartbeats. It is failed over, and
//! rejoins as a follower once its disk works again.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let claim = scene.product.claim(&scene.primary).await?;
    scene.strike();
    let frozen = faults::freeze(&stage.cluster, &scene.primary, &claim).await?;
    scene.writes_go("primary's volume frozen").await?;
    scene.failed_over().await?;
    frozen.undo();
    scene.close().await.map(drop)
}
