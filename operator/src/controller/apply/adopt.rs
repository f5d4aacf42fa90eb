//! Makes the cluster the owner of objects that have none, so that they are deleted with it. Nothing
//! else depends on this, because an API server may refuse a change of owner. Retained CAs are
//! the exception: they lose their owner.

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ObjectMeta;
use serde_json::{Value, json};
use standby_api::site::site_secret_name;
use standby_api::{StandbyView, names};
use standby_operator_core::observe::Orphan;
use standby_operator_core::resources::{backup, meta, secret};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::objects::{Object, merge, read_metadata};
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND};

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
            let metadata = json!({"uid": uid, "annotations": {names::ANNOTATION_ADOPTED: "true"}});
            own::<StandbyView>(context, cluster, &cluster.name, metadata).await
        }
    }
}

/// Makes the cluster the owner of its Secrets. Secrets are not cached, so only the one that is adopted
/// last is checked: if it has an owner, all have. That is the CA's Secret, `authority`, or the
/// operator's Secret if the CA is retained or foreign and so gets no owner.
pub(super) async fn secrets(
    context: &Context,
    cluster: &ValidatedCluster,
    authority: &Secret,
    pods: &[String],
) -> Result<(), ApiError> {
    if cluster.retains() {
        retain_authorities(context, cluster).await?;
    }
    let are_orphans = if cluster.retains() || !meta::is_own(cluster, &authority.metadata) {
        let name = secret::operator_name(&cluster.name);
        let found = read_metadata::<Secret>(context, cluster, &name, BACKGROUND).await?;
        found.is_some_and(|found| is_orphan(cluster, &found))
    } else {
        is_orphan(cluster, &authority.metadata)
    };
    if !are_orphans {
        return Ok(());
    }
    let mut all = leaf_names(cluster, pods);
    if !cluster.retains() {
        all.extend(authority_names(cluster));
    }
    for name in all {
        let found = read_metadata::<Secret>(context, cluster, &name, BACKGROUND).await?;
        if let Some(found) = found.filter(|found| is_orphan(cluster, found)) {
            own::<Secret>(context, cluster, &name, json!({"uid": found.uid})).await?;
        }
    }
    Ok(())
}

/// The Secrets of the cluster's certificates, with the operator's last.
pub(super) fn leaf_names(cluster: &ValidatedCluster, pods: &[String]) -> Vec<String> {
    let mut all: Vec<String> = pods.iter().map(|pod| secret::node_name(pod)).collect();
    let sites = cluster.sites.listed();
    all.extend(
        sites
            .iter()
            .map(|site| site_secret_name(&cluster.name, &site.name)),
    );
    all.extend((cluster.user_secrets().iter()).map(|secret| secret.name.clone()));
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
    ]);
    all
}

/// Removes the cluster from the owners of its CAs, so that they outlive it.
pub(super) async fn retain_authorities(
    context: &Context,
    cluster: &ValidatedCluster,
) -> Result<(), ApiError> {
    for name in authority_names(cluster) {
        let Some(found) = read_metadata::<Secret>(context, cluster, &name, BACKGROUND).await?
        else {
            continue;
        };
        let owners = found.owner_references.unwrap_or_default();
        let others: Vec<_> = owners
            .iter()
            .filter(|owner| owner.uid != cluster.uid)
            .collect();
        if others.len() < owners.len() {
            info!(secret = name, "retaining");
            let labels = json!({meta::LABEL_RELEASE: null});
            let metadata = json!({"uid": found.uid, "ownerReferences": others, "labels": labels});
            patch::<Secret>(context, cluster, "retain", &name, metadata).await?;
        }
    }
    Ok(())
}

/// The Secrets of the feed CA and of the cluster's CA.
pub(super) fn authority_names(cluster: &ValidatedCluster) -> [String; 2] {
    [secret::feed_authority_name, secret::authority_name].map(|name| name(&cluster.name))
}

/// Whether the operator created an object for a cluster of this name, and it has lost its owner.
/// One that the user created is not labeled, and must outlive the cluster.
fn is_orphan(cluster: &ValidatedCluster, object: &ObjectMeta) -> bool {
    object.owner_references.as_ref().is_none_or(Vec::is_empty) && meta::is_own(cluster, object)
}

/// Sets the owner together with `metadata`, whose UID keeps the patch from reaching a successor.
async fn own<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    mut metadata: Value,
) -> Result<(), ApiError> {
    metadata["ownerReferences"] = json!([meta::owner(cluster)]);
    info!(kind = %K::kind(&()), name, "adopting");
    patch::<K>(context, cluster, "adopt", name, metadata).await
}

pub(super) async fn patch<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    verb: &str,
    name: &str,
    metadata: Value,
) -> Result<(), ApiError> {
    merge::<K>(context, cluster, verb, name, json!({"metadata": metadata})).await
}

#[cfg(test)]
mod tests;
