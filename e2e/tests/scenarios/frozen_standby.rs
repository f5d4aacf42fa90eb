//! The standby's disk hangs. Writes pause until a replica replaces it, and the primary does not
//! change.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let claim = scene.product.claim(&scene.standby).await?;
    scene.strike();
    let frozen = faults::freeze(&stage.cluster, &scene.standby, &claim).await?;
    scene.writes_go("standby's volume frozen").await?;
    scene.same_primary().await?;
    frozen.undo();
    scene.close().await.map(drop)
}
