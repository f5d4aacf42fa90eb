//! All hosts but the primary's are permanently lost, with their volumes. Writes pause until the
//! administrator deletes their Nodes and a new node is resynced on the remaining host.

use standby_e2e::error::Result;
use standby_e2e::faults::host_of;
use standby_e2e::product::one_operator_on;
use standby_e2e::scene::{SILENCE_US, Scene};

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    one_operator_on(cluster, host_of(cluster, &scene.primary)?.name).await?;
    scene.look_again().await?;
    let gone = [scene.product.replica().await?, scene.standby.clone()];
    for pod in &gone {
        host_of(cluster, pod)?.power_off().await?;
    }
    scene.writes_wait(SILENCE_US).await?;
    for pod in &gone {
        let host = host_of(cluster, pod)?.node();
        cluster.api.kubectl(&["delete", "node", &host]).await?;
    }
    for pod in &gone {
        scene.product.replaced(pod).await?;
    }
    scene.writes_go("all other hosts lost").await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}
