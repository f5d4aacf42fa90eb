//! All volumes are full. Increasing `storage.size` resizes every PVC, and writes resume once the
//! volumes are expanded.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use serde_json::json;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::scene::{SILENCE_US, Scene};

use crate::Stage;

const SIZE: &str = "2Gi";
const SIZE_IN_BYTES: &str = "2147483648";

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let scene = Scene::open(cluster, &stage.namespace).await?;
    let product = &scene.product;
    let pods = [&scene.primary, &scene.standby, &product.replica().await?];
    let mut fillers = Vec::new();
    for pod in pods {
        fillers.push(faults::fill(cluster, pod, &product.claim(pod).await?)?);
    }
    product.says("Available", "DiskFull").await?;
    scene.writes_wait(SILENCE_US).await?;
    scene.same_primary().await?;

    product.change(&json!({"storage": {"size": SIZE}})).await?;
    for pod in pods {
        let place = (&*stage.namespace, &*pod.name_any());
        let asks = cluster.api.wait_for(
            "the PVC to request the new size",
            place,
            FAILOVER_TIMEOUT,
            asks_for_more,
        );
        faults::grow_volume(cluster, pod, &asks.await?, SIZE).await?;
    }
    scene.writes_go("all volumes full, then expanded").await?;
    scene.close().await.map(drop)
}

fn asks_for_more(
    claim: &PersistentVolumeClaim,
) -> std::result::Result<PersistentVolumeClaim, String> {
    match &json!(claim.spec)["resources"]["requests"]["storage"] {
        size if size == SIZE || size == SIZE_IN_BYTES => Ok(claim.clone()),
        size => Err(size.to_string()),
    }
}
