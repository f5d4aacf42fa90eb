//! The primary is killed while all kubelets and the controller manager are stopped. The failover
//! does not depend on them.

use standby_e2e::cluster::control_plane::Program;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::product::{NODE_CONTAINER, is_ready};
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    Program::Controllers.kill(cluster.layout).await?;
    let mut stopped = Vec::new();
    for name in HOSTS {
        stopped.push(faults::stop_kubelet(cluster.host(name))?);
    }
    scene.strike();
    faults::kill_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.writes_go("primary killed, kubelets stopped").await?;
    scene.failed_over().await?;
    let dead = scene.product.pod(&scene.primary_name()).await?;
    ensure(is_ready(&dead), || {
        "Kubernetes noticed the kill, so the test proves nothing".to_owned()
    })?;
    drop(stopped);
    scene.close().await.map(drop)
}
