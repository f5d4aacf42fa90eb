//! The standby's host loses power. Writes pause only until a replica has replaced the standby.

use standby_e2e::error::Result;
use standby_e2e::faults::host_of;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    scene.strike();
    host_of(&stage.cluster, &scene.standby)?.power_off().await?;
    scene.writes_go("standby's host down").await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
