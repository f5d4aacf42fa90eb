//! Writes a cluster's status. No other step depends on it.

use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use standby_api::names;
use standby_api::v1alpha1::{StandbyCluster, StandbyClusterStatus};

use crate::context::Context;
use crate::k8s::call::{ApiError, CallPolicy, MANAGER, call_api};
use crate::key::Key;

/// Applies the whole status, which removes fields that are no longer set.
pub async fn write(
    context: &Context,
    key: &Key,
    status: &StandbyClusterStatus,
    policy: CallPolicy,
) -> Result<(), ApiError> {
    // Alerts must not depend on the write, which fails while the API server is down.
    context.metrics.record_status(key, status);
    let clusters: Api<StandbyCluster> = Api::namespaced(context.client.clone(), &key.namespace);
    let object = Patch::Apply(json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": "StandbyCluster",
        "metadata": {"name": key.name},
        "status": status,
    }));
    let params = PatchParams::apply(MANAGER).force();
    let call = clusters.patch_status(&key.name, &params, &object);
    match call_api(policy, "write the status", call).await {
        Err(error) if error.is_not_found() => Ok(()),
        other => other.map(|_| ()),
    }
}
