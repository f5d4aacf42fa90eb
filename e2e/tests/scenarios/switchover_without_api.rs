//! The API server is killed during a switchover, after the primary has stepped down. Writes pause
//! until it returns, none is lost, and the switchover completes by itself.

use kube::ResourceExt;
use standby_e2e::cluster::control_plane::Program;
use standby_e2e::error::Result;
use standby_e2e::scene::{SILENCE_US, Scene};

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    scene.strike();
    let slow = scene.begin_switchover().await?;
    Program::ApiServer.kill(cluster.layout).await?;
    scene.writes_wait(SILENCE_US).await?;
    cluster.start_program(Program::ApiServer).await?;
    slow.undo();
    scene
        .writes_go("API server down during a switchover")
        .await?;
    scene.led_by(Some(&scene.standby.name_any())).await?;
    scene.close().await.map(drop)
}
