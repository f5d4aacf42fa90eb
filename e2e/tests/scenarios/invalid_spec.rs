//! The spec gets an invalid value that the API server cannot check, and all operators restart, so
//! none remembers the last valid spec. A deleted pod is still recreated.

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::error::{Result, ensure};
use standby_e2e::product::scale_operator;
use standby_e2e::scene::Scene;

use crate::Stage;

/// Allows for a few status changes from the node that has just rejoined.
const STATUS_WRITES_MAX: u64 = 10;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let scene = Scene::open(cluster, &stage.namespace).await?;
    let windows =
        json!([{"schedule": "0 3 * * *", "timeZone": "Mars/Olympus", "durationMinutes": 60}]);
    let wrong = json!({ "maintenance": { "windows": windows } });
    scene.product.change(&wrong).await?;
    scale_operator(cluster, 0).await?;
    scale_operator(cluster, 2).await?;
    let replica = scene.product.replica().await?;
    let pod = format!("pod/{}", replica.name_any());
    let arguments = ["--namespace", &stage.namespace, "delete", &pod];
    cluster.api.kubectl(&arguments).await?;
    scene.product.replaced(&replica).await?;
    scene.product.says("Stalled", "Invalid").await?;
    scene.product.healthy(&replica.name_any()).await?;
    let before = cluster.api.status_writes().await?;
    scene.writes_go("invalid spec").await?;
    let written = cluster.api.status_writes().await? - before;
    ensure(written <= STATUS_WRITES_MAX, || {
        format!("the status was written {written} times")
    })?;
    let right = json!({ "maintenance": null });
    scene.product.change(&right).await?;
    scene.close().await.map(drop)
}
