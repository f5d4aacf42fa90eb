//! The standby's host returns under the same name with an empty disk, and Kubernetes keeps waiting
//! for the missing volume. Once the administrator deletes the PVC, the node is resynced.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_e2e::error::Result;
use standby_e2e::limits::NODE_READY_TIMEOUT;
use standby_e2e::{faults, manual};

use crate::runner::TestEnv;
use crate::support::troubleshooting::{HOST_LOST, PAGE};

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let name = fixture.standby.name_any();
    let pvc = fixture.db.pvc(&fixture.standby).await?;
    fixture.mark_fault();
    faults::delete_volume(&env.cluster, &fixture.standby, &pvc).await?;
    fixture
        .wait_for_writes("standby's host reinstalled")
        .await?;
    let api = &env.cluster.api;
    let key = (&*env.namespace, &*name);
    api.wait_for(
        "the kubelet to report the stuck pod",
        key,
        NODE_READY_TIMEOUT,
        sandbox_not_ready,
    )
    .await?;
    let delete = manual::command(PAGE, HOST_LOST, "kubectl delete pvc")?;
    api.shell(&env.namespace, &delete.replace("db-2", &name))
        .await?;
    fixture.db.wait_for_replacement(&fixture.standby).await?;
    fixture.finish().await.map(drop)
}

/// Checks for the pod condition that the Event `PodDoesNotStart` is based on.
fn sandbox_not_ready(pod: &Pod) -> std::result::Result<(), String> {
    let status = pod.status.clone().unwrap_or_default();
    let mut conditions = status.conditions.iter().flatten();
    match conditions.find(|one| one.type_ == "PodReadyToStartContainers") {
        Some(one) if one.status == "False" => Ok(()),
        other => Err(format!("{other:?}")),
    }
}
