//! A running primary's files are deleted. It exits instead of writing to unlinked files, the
//! standby takes over, and the node restarts empty and is resynced.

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
    scene.writes_go("primary's files deleted").await?;
    scene.close().await.map(drop)
}
