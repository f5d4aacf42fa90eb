//! Every write and sync on the primary's volume fails. It stops acknowledging and the standby takes
//! over. Once its disk works again, it rejoins as a replica.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let claim = scene.product.claim(&scene.primary).await?;
    scene.strike();
    faults::fail_disk(cluster, &scene.primary, &claim).await?;
    scene.failed_over().await?;
    scene.writes_go("primary's disk failed").await?;
    // The volume is remounted when the host restarts.
    host_of(cluster, &scene.primary)?.power_off().await?;
    scene.close().await.map(drop)
}
