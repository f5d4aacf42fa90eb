//! The PVCs of all nodes are deleted at once. The nodes get new volumes and are resynced one at a
//! time, without data loss.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::scene::Scene;

use crate::Stage;

const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let replica = scene.product.replica().await?;
    let delete = [
        "-n",
        &stage.namespace,
        "delete",
        "pvc",
        "--all",
        "--wait=false",
    ];
    stage.cluster.api.kubectl(&delete).await?;
    for pod in [&replica, &scene.standby, &scene.primary] {
        scene.product.replaced(pod).await?;
        let claim = scene.product.claim(pod).await?;
        ensure(claim.metadata.deletion_timestamp.is_none(), || {
            format!("{} still has its old PVC", pod.name_any())
        })?;
    }
    scene
        .writes_go_on("all PVCs deleted", 0, GAP_MAX_MS)
        .await?;
    scene.close().await.map(drop)
}
