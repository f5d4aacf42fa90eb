//! A paused cluster reports that it is paused and is not failed over. The failover happens once it
//! is unpaused.

use standby_api::names::ANNOTATION_PAUSED;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    scene.product.order(ANNOTATION_PAUSED, "true").await?;
    scene
        .product
        .until("the Paused phase", FAILOVER_TIMEOUT, |now| match &now.phase {
            Some(phase) if phase.contains("Paused") => Ok(()),
            phase => Err(format!("{phase:?}")),
        })
        .await?;
    scene.strike();
    host_of(&stage.cluster, &scene.primary)?.power_off().await?;
    // Wait much longer than a failover takes, to show that none happens.
    tokio::time::sleep(std::time::Duration::from_secs(8)).await;
    scene.same_primary().await?;
    scene.product.order(ANNOTATION_PAUSED, "").await?;
    scene.writes_go("paused and unpaused").await?;
    scene.failed_over().await?;
    faults::heal(&stage.cluster).await?;
    scene.close().await.map(drop)
}
