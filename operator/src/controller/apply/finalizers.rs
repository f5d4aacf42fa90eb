//! Removes the finalizers of a deleted cluster, first the view's and then its own. Kubernetes
//! garbage-collects the remaining objects.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::api::{Api, ObjectMeta, Patch, PatchParams};
use serde_json::json;
use standby_api::{StandbyCluster, StandbyView, names};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::objects::Object;
use super::{StepError, adopt};
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, call_api};
use crate::k8s::find::Find as _;
use crate::key::Key;

/// Field manager for finalizers.
pub const MANAGER_FINALIZER: &str = "standby-operator-finalizer";
/// How often a finalizer's removal is tried in a row, while other clients change the object.
const RELEASE_ATTEMPTS: u32 = 5;

/// Removes the finalizers of a cluster that is being deleted.
pub async fn release(context: &Context, cluster: &ValidatedCluster) -> Result<(), StepError> {
    let key = Key::of(cluster);
    let clusters: Api<StandbyCluster> = Api::namespaced(context.client.clone(), &key.namespace);
    let read = clusters.find_metadata(&key.name);
    let Some(found) = call_api(BACKGROUND, "read the StandbyCluster", read).await? else {
        return Ok(());
    };
    if found.metadata.deletion_timestamp.is_none() || found.uid().as_deref() != Some(&cluster.uid) {
        return Ok(());
    }
    // The CAs may still have an owner, if the cluster has been paused since its spec changed.
    if cluster.retains() {
        let kept = adopt::retain_authorities(context, cluster).await;
        // Deleting the namespace removes the operator's role, and deletes the Secrets in any case.
        if let Err(error) = kept
            && !namespace_is_terminating(context, &key.namespace).await
        {
            return Err(error.into());
        }
    }
    // Only after the live check above: the cache may show an earlier resource with this name.
    release_view(context, &key).await?;
    if drop_finalizer(&clusters, &key, found.metadata).await? {
        info!("released the cluster");
    }
    Ok(())
}

/// Removes the finalizer of a view whose cluster is terminating or deleted.
pub async fn release_view(context: &Context, key: &Key) -> Result<(), StepError> {
    let views: Api<StandbyView> = Api::namespaced(context.client.clone(), &key.namespace);
    let read = views.find(&key.name);
    let Some(view) = call_api(BACKGROUND, "read the StandbyView", read).await? else {
        return Ok(());
    };
    if drop_finalizer(&views, key, view.metadata).await? {
        info!(epoch = view.spec.epoch, "released the view");
    }
    Ok(())
}

/// Removes the finalizer of a terminating view whose cluster was deleted while no operator was
/// running.
pub async fn release_orphan(context: &Context, key: &Key) -> Result<(), StepError> {
    if !is_orphan(context, key).await? {
        return Ok(());
    }
    let views: Api<StandbyView> = Api::namespaced(context.client.clone(), &key.namespace);
    let read = views.find(&key.name);
    let Some(view) = call_api(BACKGROUND, "read the StandbyView", read).await? else {
        return Ok(());
    };
    // A new cluster may have taken the name. Its view is not terminating and keeps the finalizer.
    let is_terminating = view.metadata.deletion_timestamp.is_some();
    if is_terminating && drop_finalizer(&views, key, view.metadata).await? {
        info!(namespace = %key.namespace, cluster = %key.name, epoch = view.spec.epoch,
            "released the view of a deleted cluster");
    }
    Ok(())
}

/// Whether the cluster no longer exists. A view must not be released before then.
pub async fn is_orphan(context: &Context, key: &Key) -> Result<bool, StepError> {
    let clusters: Api<StandbyCluster> = Api::namespaced(context.client.clone(), &key.namespace);
    let read = clusters.find_metadata(&key.name);
    Ok(call_api(BACKGROUND, "read the StandbyCluster", read)
        .await?
        .is_none())
}

/// Whether a namespace is terminating or gone. False if it cannot be read.
pub async fn namespace_is_terminating(context: &Context, name: &str) -> bool {
    let namespaces: Api<Namespace> = Api::all(context.client.clone());
    let read = namespaces.find_metadata(name);
    let found = call_api(BACKGROUND, format!("read namespace {name}"), read).await;
    found.is_ok_and(|found| {
        found.is_none_or(|namespace| namespace.metadata.deletion_timestamp.is_some())
    })
}

/// Removes the operator's finalizer if present. Returns whether this call removed it.
///
/// The garbage collector changes the same objects during a deletion, so a conflict is no failure.
async fn drop_finalizer<K: Object>(
    api: &Api<K>,
    key: &Key,
    mut metadata: ObjectMeta,
) -> Result<bool, ApiError> {
    let mut attempts = 1;
    loop {
        match patch_finalizers(api, key, &metadata).await {
            Err(error) if error.is_not_found() => return Ok(false),
            Err(error) if error.is_conflict() && attempts < RELEASE_ATTEMPTS => attempts += 1,
            result => return result,
        }
        let read = api.find_metadata(&key.name);
        match call_api(BACKGROUND, format!("read {} again", key.name), read).await? {
            Some(current) if current.metadata.uid == metadata.uid => metadata = current.metadata,
            // The object is gone, and another one with its name must keep its finalizer.
            _ => return Ok(false),
        }
    }
}

/// One attempt of [`drop_finalizer`], conditional on the object's `resourceVersion`.
async fn patch_finalizers<K: Object>(
    api: &Api<K>,
    key: &Key,
    metadata: &ObjectMeta,
) -> Result<bool, ApiError> {
    let all = metadata.finalizers.as_deref().unwrap_or_default();
    let rest: Vec<&String> = all
        .iter()
        .filter(|name| *name != names::FINALIZER_VIEW)
        .collect();
    if rest.len() == all.len() {
        return Ok(false);
    }
    let patch = Patch::Merge(json!({"metadata": {
        "resourceVersion": metadata.resource_version,
        "finalizers": rest,
    }}));
    let params = PatchParams::apply(MANAGER_FINALIZER);
    let call = api.patch_metadata(&key.name, &params, &patch);
    call_api(BACKGROUND, format!("release {}", key.name), call)
        .await
        .map(|_| true)
}
