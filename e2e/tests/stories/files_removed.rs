//! Somebody removes the files of a running primary. What it has open would go on taking writes: it ends instead, the
//! standby takes over, and it comes back empty and is filled.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let claim = scene.product.claim(&scene.primary).await?;
    scene.strike();
    faults::remove_files(cluster, &scene.primary, &claim).await?;
    scene.failed_over().await?;
    scene.writes_go("the primary's files are removed").await?;
    scene.close().await.map(drop)
}
