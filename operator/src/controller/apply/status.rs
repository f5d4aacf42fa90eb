//! Writes a cluster's status. This is the last step, and no other step depends on it.

use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use standby_api::names;
use standby_api::v1alpha1::{StandbyCluster, StandbyClusterStatus};

use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, MANAGER, call_api};
use crate::key::Key;

/// Applies the whole status, which removes fields that are no longer set.
pub async fn write(
    context: &Context,
    key: &Key,
    status: &StandbyClusterStatus,
) -> Result<(), ApiError> {
    let clusters: Api<StandbyCluster> = Api::namespaced(context.client.clone(), &key.namespace);
    let object = Patch::Apply(json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": "StandbyCluster",
        "metadata": {"name": key.name},
        "status": status,
    }));
    let params = PatchParams::apply(MANAGER).force();
    let call = clusters.patch_status(&key.name, &params, &object);
    match call_api(BACKGROUND, "write the status", call).await {
        Err(error) if error.is_not_found() => Ok(()),
        other => other.map(|_| ()),
    }
}
