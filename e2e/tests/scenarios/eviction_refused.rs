//! While one node is down, evicting another is refused. Once it is back, eviction succeeds.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;
use standby_e2e::command::until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let replica = scene.product.replica().await?;
    // The local volume keeps the pod from being scheduled elsewhere.
    let host = host_of(cluster, &replica)?.node();
    cluster.api.kubectl(&["cordon", &host]).await?;
    until("the first eviction", FAILOVER_TIMEOUT, async || {
        evict(stage, &replica).await
    })
    .await?;
    scene.product.says("Ready", "NodesNotHealthy").await?;
    for needed in [&scene.primary, &scene.standby] {
        let answer = evict(stage, needed).await;
        let refused = answer
            .as_ref()
            .is_err_and(|why| why.contains("disruption budget"));
        ensure(refused, || {
            format!("evicting {}: {answer:?}", needed.name_any())
        })?;
    }
    cluster.api.kubectl(&["uncordon", &host]).await?;
    scene.product.replaced(&replica).await?;
    scene.look_again().await?;
    until("the next eviction", FAILOVER_TIMEOUT, async || {
        evict(stage, &scene.primary).await
    })
    .await?;
    scene.product.replaced(&scene.primary).await?;
    scene.writes_go("primary evicted").await?;
    scene.close().await.map(drop)
}

/// Requests an eviction once. Uses kubectl, because the client library retries a refusal for
/// minutes.
async fn evict(stage: &Stage, pod: &Pod) -> std::result::Result<String, String> {
    let name = pod.name_any();
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
    let file = stage.cluster.layout.folder().join("eviction.json");
    std::fs::write(&file, eviction.to_string()).map_err(|error| error.to_string())?;
    let path = format!(
        "/api/v1/namespaces/{}/pods/{name}/eviction",
        stage.namespace
    );
    let words = ["create", "--raw", &path, "-f", &file.to_string_lossy()];
    stage
        .cluster
        .api
        .kubectl(&words)
        .await
        .map_err(|error| error.to_string())
}
