//! The primary fails, and its successor fails between the two views of the failover (V4). The old
//! primary returns, is still in sync, and becomes primary again.

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let replica = scene.product.replica().await?;
    // Without a candidate for synchronous standby, the failover stops halfway.
    let held = faults::stop_container(cluster, &replica, NODE_CONTAINER)?;
    scene.strike();
    let first = faults::stop_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.product.says("Available", "NoSynchronousNode").await?;
    let middle = scene.product.status().await?;
    ensure(middle.primary != scene.before.primary, || {
        format!("no node was promoted: {:?}", middle.why)
    })?;
    let second = faults::stop_container(cluster, &scene.standby, NODE_CONTAINER)?;
    drop((first, held));
    scene.writes_go("two faults in a row").await?;
    faults::kill_container(cluster, &scene.standby, NODE_CONTAINER)?;
    second.undo();
    scene.close().await.map(drop)
}
