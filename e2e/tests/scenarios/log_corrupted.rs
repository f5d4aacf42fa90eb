//! The standby's log is corrupted and its host restarts. The node detects the corruption, does not
//! become primary, and is resynced. A subsequent failover loses nothing.

use kube::ResourceExt;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let name = scene.standby.name_any();
    let claim = scene.product.claim(&scene.standby).await?;
    scene.strike();
    faults::flip_bits(cluster, &scene.standby, &claim, faults::Part::Log).await?;
    scene.writes_go("standby's log corrupted").await?;
    scene.product.healthy(&name).await?;
    scene.product.ready(CLUSTER_READY_TIMEOUT).await?;
    scene.look_again().await?;

    faults::kill_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.writes_go("primary killed").await?;
    scene.close().await.map(drop)
}
