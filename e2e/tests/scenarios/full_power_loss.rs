//! All hosts and the control plane lose power and restart. The cluster recovers by itself with
//! every acknowledged write.

use standby_e2e::cluster::control_plane::ALL;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    scene.strike();
    for name in HOSTS {
        stage.cluster.host(name).power_off().await?;
    }
    for program in ALL.into_iter().rev() {
        program.kill(stage.cluster.layout).await?;
    }
    faults::heal(&stage.cluster).await?;
    scene.writes_go("full power loss").await?;
    scene.close().await.map(drop)
}
