//! The leader election Lease is deleted just as the primary stops. An operator becomes leader again
//! and performs the failover.

use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::product::{NODE_CONTAINER, OPERATOR_NAMESPACE, leading_operator};
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let scene = Scene::open(cluster, &stage.namespace).await?;
    let delete = [
        "-n",
        OPERATOR_NAMESPACE,
        "delete",
        "lease",
        "--all",
        "--wait=false",
    ];
    cluster.api.kubectl(&delete).await?;
    // SIGSTOP instead of SIGKILL, so that the failure is not detected before the next lease renewal
    // fails.
    let stopped = faults::stop_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.failed_over().await?;
    scene.writes_go("Lease deleted, primary stopped").await?;
    stopped.undo();
    scene.close().await?;
    leading_operator(cluster).await.map(drop)
}
