//! Makes the cluster the owner of objects that have none, so that they are deleted with it. Nothing
//! else depends on this, because an API server may refuse a change of owner.

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use standby_api::site::site_secret_name;
use standby_api::{StandbyView, names};
use standby_operator_core::resources::{backup, meta, secret};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::objects::{Object, ignore_gone};
use crate::context::Context;
use crate::controller::observe::Orphan;
use crate::k8s::call::{ApiError, BACKGROUND, MANAGER, call_api};

/// Adopts a pod or the view.
pub async fn orphan(
    context: &Context,
    cluster: &ValidatedCluster,
    orphan: &Orphan,
) -> Result<(), ApiError> {
    match orphan {
        Orphan::Pod { name, uid } => {
            let metadata = json!({"uid": uid, "annotations": {names::ANNOTATION_ADOPTED: "true"}});
            own::<Pod>(context, cluster, name, metadata).await
        }
        Orphan::View { uid } => {
            own::<StandbyView>(context, cluster, &cluster.name, json!({"uid": uid})).await
        }
    }
}

/// Adopts the cluster's Secrets if `authority`, the CA's, has no owner. Secrets are not cached, so
/// the CA stands for all of them, and is adopted last.
pub(super) async fn secrets(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Secret,
    pods: &[String],
) -> Result<(), ApiError> {
    if !is_orphan(cluster, authority) {
        return Ok(());
    }
    let mut all: Vec<String> = pods.iter().map(|pod| secret::node_name(pod)).collect();
    let sites = cluster.sites.listed();
    all.extend(
        sites
            .iter()
            .map(|it| site_secret_name(&cluster.name, &it.name)),
    );
    if cluster.backups.archive.is_some() {
        all.push(secret::archiver_name(&cluster.name));
        all.push(site_secret_name(&cluster.name, backup::SITE));
    }
    if cluster.backups.followed().is_some() {
        all.push(secret::mirror_name(&cluster.name));
    }
    all.extend([
        secret::client_name(&cluster.name),
        secret::operator_name(&cluster.name),
        secret::feed_authority_name(&cluster.name),
        authority.name_any(),
    ]);
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace);
    for name in all {
        let what = format!("read Secret {name}");
        let found = call_api(BACKGROUND, what, api.get_metadata_opt(&name)).await?;
        if let Some(found) = found.filter(|found| is_orphan(cluster, found)) {
            own::<Secret>(context, cluster, &name, json!({"uid": found.uid()})).await?;
        }
    }
    Ok(())
}

/// Whether the operator created an object for a cluster of this name, and it has lost its owner.
/// One that the user created is not labeled, and must outlive the cluster.
fn is_orphan(cluster: &ValidatedCluster, object: &impl ResourceExt) -> bool {
    object.owner_references().is_empty()
        && object.labels().get(names::LABEL_CLUSTER) == Some(&cluster.name)
}

/// Sets the owner together with `metadata`, whose UID keeps the patch from reaching a successor.
async fn own<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    mut metadata: Value,
) -> Result<(), ApiError> {
    metadata["ownerReferences"] = json!([meta::owner(cluster)]);
    let patch = Patch::Merge(json!({"metadata": metadata}));
    let params = PatchParams {
        field_manager: Some(MANAGER.into()),
        ..PatchParams::default()
    };
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let kind = K::kind(&());
    info!(%kind, name, "adopting");
    let call = api.patch_metadata(name, &params, &patch);
    ignore_gone(call_api(BACKGROUND, format!("adopt {kind} {name}"), call).await)
}

#[cfg(test)]
mod tests;
