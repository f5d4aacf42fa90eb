//! A wrong image reaches only the pod under trial, even if the standby's pod is deleted. A template
//! that the API server refuses costs a cluster of two no pod.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::database::manifest;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::POD_REPLACED_TIMEOUT;

use crate::runner::TestEnv;

/// No host has it, and with `Never` none tries to pull it.
const WRONG: &str = "standby-node:wrong";

pub async fn run(env: &TestEnv) -> Result<()> {
    Box::pin(wrong_image(env)).await?;
    Box::pin(refused_template(env)).await
}

fn image(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.containers.first()?.image.as_deref()
}

async fn wrong_image(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = env.namespace.as_str();
    let mut fixture = env.fixture().await?;
    let replica = fixture.db.replica().await?.name_any();
    let wrong = json!({"image": WRONG, "imagePullPolicy": "Never"});
    fixture.db.patch_spec(&wrong).await?;
    let is_tried = |pod: &Pod| match image(pod) {
        Some(WRONG) => Ok(()),
        other => Err(format!("it has {other:?}")),
    };
    let key = (namespace, replica.as_str());
    api.wait_for("the pod under trial", key, POD_REPLACED_TIMEOUT, is_tried)
        .await?;

    let standby = fixture.standby.name_any();
    api.shell(namespace, &format!("kubectl delete pod {standby}"))
        .await?;
    fixture.db.wait_for_replacement(&fixture.standby).await?;
    let new = fixture.db.pod(&standby).await?;
    ensure(image(&new) == image(&fixture.standby), || {
        format!("{standby} returned with {:?}", image(&new))
    })?;
    fixture.mark_fault();
    fixture.wait_for_writes("standby recreated").await?;

    let reverted = json!({"image": null, "imagePullPolicy": null});
    fixture.db.patch_spec(&reverted).await?;
    fixture.finish().await.map(drop)
}

async fn refused_template(env: &TestEnv) -> Result<()> {
    let text = manifest("pair").replace("instances: 3", "instances: 2");
    let mut fixture = env.fixture_with(&text).await?;
    let template = json!({"podTemplate": {"spec": {"serviceAccountName": "missing"}}});
    fixture.db.patch_spec(&template).await?;
    fixture
        .db
        .wait_for_condition("Stalled", ConditionReason::ObjectRefused)
        .await?;
    fixture.mark_fault();
    fixture.wait_for_writes("template refused").await?;
    for old in [&fixture.primary, &fixture.standby] {
        let pod = fixture.db.pod(&old.name_any()).await?;
        let is_kept = pod.uid() == old.uid() && pod.metadata.deletion_timestamp.is_none();
        ensure(is_kept, || format!("{} was deleted", old.name_any()))?;
    }
    fixture.db.patch_spec(&json!({"podTemplate": null})).await?;
    fixture.finish().await.map(drop)
}
