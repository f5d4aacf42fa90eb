//! Helpers for the tests of a shared Kubernetes.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};
use standby_e2e::command::poll_until;
use standby_e2e::error::{Result, ensure};

use crate::runner::TestEnv;

const STALLED_TIMEOUT: Duration = Duration::from_mins(3);

/// Creates a cluster with this pod template. `kubectl` parses what the harness's client cannot.
pub async fn create_with_template(env: &TestEnv, name: &str, template: &Value) -> Result<()> {
    let cluster = json!({
        "apiVersion": "standby.dev/v1alpha1",
        "kind": "StandbyCluster",
        "metadata": {"name": name},
        "spec": {"storage": {"size": "1Gi"}, "podTemplate": template},
    });
    let file = env.cluster.layout.control().join(format!("{name}.json"));
    std::fs::write(&file, cluster.to_string())?;
    let create = format!("kubectl create --filename {}", file.display());
    env.cluster
        .api
        .shell(&env.namespace, &create)
        .await
        .map(drop)
}

/// Waits until the cluster `name` is stalled for `reason`, with all of `parts` in the message.
pub async fn wait_until_stalled(
    env: &TestEnv,
    name: &str,
    reason: &str,
    parts: &[&str],
) -> Result<()> {
    let stalled =
        r#"{range .status.conditions[?(@.type=="Stalled")]}{.status} {.reason}: {.message}{end}"#;
    let read = format!("kubectl get standbycluster {name} --output 'jsonpath={stalled}'");
    poll_until(
        &format!("{name} to stall with {reason} and {parts:?}"),
        STALLED_TIMEOUT,
        async || {
            let found = env.cluster.api.shell(&env.namespace, &read).await;
            let found = found.map_err(|error| error.to_string())?;
            let matches = found.starts_with(&format!("True {reason}:"))
                && parts.iter().all(|part| found.contains(part));
            matches.then_some(()).ok_or(found)
        },
    )
    .await
}

/// The UID, owners and contents of `objects`, such as `service/a secret/b`.
pub async fn contents(env: &TestEnv, objects: &str) -> Result<String> {
    let fields = "{range .items[*]}{.metadata.uid}{.metadata.labels}{.metadata.ownerReferences}{.spec}{.data}{end}";
    let read = format!("kubectl get {objects} --output 'jsonpath={fields}'");
    env.cluster.api.shell(&env.namespace, &read).await
}

/// Checks that no container of `pods` has been restarted.
pub fn expect_no_restarts(pods: &[Pod]) -> Result<()> {
    for pod in pods {
        let statuses = pod
            .status
            .iter()
            .flat_map(|status| &status.container_statuses);
        let restarts: i32 = statuses.flatten().map(|status| status.restart_count).sum();
        ensure(restarts == 0, || {
            format!("{} was restarted {restarts} times", pod.name_any())
        })?;
    }
    Ok(())
}
