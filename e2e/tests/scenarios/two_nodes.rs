//! In a two-node cluster, the standby's host loses power. With `Strict` durability, writes pause
//! until it returns. With `Available`, the primary continues alone and reports `Degraded` until
//! then.

use standby_e2e::error::Result;
use standby_e2e::faults::{self, host_of};
use standby_e2e::scene::{SILENCE_US, Scene};

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let text = two("strict", "Strict");
    let mut scene = Scene::open_with(cluster, &stage.namespace, &text).await?;
    scene.strike();
    host_of(cluster, &scene.standby)?.power_off().await?;
    scene.writes_wait(SILENCE_US).await?;
    scene
        .product
        .says("Available", "SynchronousNodeFailed")
        .await?;
    faults::heal(cluster).await?;
    scene.writes_go("two nodes, Strict, standby down").await?;
    scene.close().await?;

    let text = two("available", "Available");
    let mut scene = Scene::open_with(cluster, &stage.namespace, &text).await?;
    scene.strike();
    host_of(cluster, &scene.standby)?.power_off().await?;
    scene
        .writes_go("two nodes, Available, standby down")
        .await?;
    scene.product.says("Safe", "Degraded").await?;
    scene.same_primary().await?;
    scene.close().await.map(drop)
}

fn two(name: &str, durability: &str) -> String {
    format!(
        "apiVersion: standby.dev/v1alpha1\n\
         kind: StandbyCluster\n\
         metadata:\n  name: {name}\n\
         spec:\n  instances: 2\n  durability: {durability}\n  storage:\n    size: 1Gi\n"
    )
}
