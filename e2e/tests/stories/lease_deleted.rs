//! Somebody deletes the Lease of the operators' election, and the primary stops just then: one of them leads again and
//! fails over.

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
    // Silent, so that nobody has noticed before the next renewal fails.
    let stopped = faults::stop_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.failed_over().await?;
    scene.writes_go("no Lease, and no primary").await?;
    stopped.undo();
    scene.close().await?;
    leading_operator(cluster).await.map(drop)
}
