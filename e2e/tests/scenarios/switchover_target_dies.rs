//! The switchover target stops after the primary has stepped down. The old primary resumes, and the
//! request is not revived when the target comes back.

use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::product::NODE_CONTAINER;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let old = scene.primary_name();
    scene.strike();
    let slow = scene.begin_switchover().await?;
    let stopped = faults::stop_container(cluster, &scene.standby, NODE_CONTAINER)?;
    slow.undo();
    scene.writes_go("switchover target stopped").await?;
    stopped.undo();
    scene.look_again().await?;
    ensure(scene.primary_name() == old, || {
        format!("{old} is no longer primary: {:?}", scene.before.orders)
    })?;
    scene.close().await.map(drop)
}
