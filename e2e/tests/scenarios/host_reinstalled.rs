//! The standby's host returns under the same name with an empty disk, and Kubernetes keeps waiting
//! for the missing volume. Once the administrator deletes the PVC, the node is resynced.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::DeleteParams;
use kube::{Api, ResourceExt};
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::NODE_READY_TIMEOUT;
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    let name = scene.standby.name_any();
    let claim = scene.product.claim(&scene.standby).await?;
    scene.strike();
    faults::forget_volume(&stage.cluster, &scene.standby, &claim).await?;
    scene
        .writes_go("standby's host reinstalled")
        .await?;
    let (api, place) = (&stage.cluster.api, (&*stage.namespace, &*name));
    api.wait_for("the kubelet to report the stuck pod", place, NODE_READY_TIMEOUT, unprepared)
        .await?;
    let claims: Api<PersistentVolumeClaim> = stage.cluster.api.objects(&stage.namespace);
    claims.delete(&name, &DeleteParams::default()).await?;
    scene.product.replaced(&scene.standby).await?;
    scene.close().await.map(drop)
}

/// Checks for the pod condition that the Event `PodDoesNotStart` is based on.
fn unprepared(pod: &Pod) -> std::result::Result<(), String> {
    let status = pod.status.clone().unwrap_or_default();
    let mut conditions = status.conditions.iter().flatten();
    match conditions.find(|one| one.type_ == "PodReadyToStartContainers") {
        Some(one) if one.status == "False" => Ok(()),
        other => Err(format!("{other:?}")),
    }
}
