//! Creates, applies and deletes objects of any kind, and leaves those of other owners alone.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::api::{Api, DeleteParams, PostParams, Preconditions};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use standby_api::names;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::StepError;
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, MANAGER, apply, call_api};

/// A kind whose objects live in the cluster's namespace.
pub(super) trait Object:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Serialize
    + DeserializeOwned
    + Clone
    + Debug
{
}

impl<K> Object for K where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Serialize
        + DeserializeOwned
        + Clone
        + Debug
{
}

/// Uses create instead of apply, because an existing object may belong to another owner and would
/// then be deleted with the cluster. The caches hold only labeled objects, so mistaking a foreign
/// pod for the node's would mean waiting for it forever.
pub(super) async fn create<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    object: &K,
) -> Result<(), StepError> {
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = PostParams {
        field_manager: Some(MANAGER.into()),
        ..PostParams::default()
    };
    let what = format!("create {} {node}", K::kind(&()));
    match call_api(BACKGROUND, what, api.create(&params, object)).await {
        Err(error) if error.is_conflict() => {}
        other => return Ok(other.map(|_| ())?),
    }
    let what = format!("read {} {node}", K::kind(&()));
    let existing = call_api(BACKGROUND, what, api.get_metadata_opt(node)).await?;
    // If the object is ours or was just deleted, the cache was merely stale.
    let ours =
        existing.is_none_or(|it| it.labels().get(names::LABEL_CLUSTER) == Some(&cluster.name));
    ours.then_some(()).ok_or_else(|| StepError::NameTaken {
        kind: K::kind(&()).into_owned(),
        node: node.to_owned(),
        cluster: cluster.name.clone(),
    })
}

/// The UID of an existing object, and whether it is labeled as the cluster's.
pub(super) async fn find<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<Option<(String, bool)>, ApiError> {
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let what = format!("read {} {name}", K::kind(&()));
    let found = call_api(BACKGROUND, what, api.get_metadata_opt(name)).await?;
    Ok(found.map(|found| {
        let is_ours = found.labels().get(names::LABEL_CLUSTER) == Some(&cluster.name);
        (found.uid().unwrap_or_default(), is_ours)
    }))
}

pub(super) async fn apply_own<K: Object>(
    context: &Context,
    group: &ValidatedCluster,
    object: &K,
) -> Result<(), StepError> {
    let name = object.name_any();
    if let Some((_, false)) = find::<K>(context, group, &name).await? {
        let kind = K::kind(&()).into_owned();
        return Err(StepError::GroupNameTaken { kind, name });
    }
    apply(&context.client, object, BACKGROUND).await?;
    Ok(())
}

pub(super) async fn delete_own<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<(), ApiError> {
    let Some((uid, true)) = find::<K>(context, cluster, name).await? else {
        return Ok(());
    };
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = DeleteParams::default().preconditions(exactly(&uid));
    let what = format!("delete {} {name}", K::kind(&()));
    ignore_gone(call_api(BACKGROUND, what, api.delete(name, &params)).await)
}

pub(super) fn exactly(uid: &str) -> Preconditions {
    Preconditions {
        uid: Some(uid.to_owned()),
        resource_version: None,
    }
}

/// Treats a missing or replaced object as success.
pub(super) fn ignore_gone<T>(result: Result<T, ApiError>) -> Result<(), ApiError> {
    match result {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        other => other.map(|_| ()),
    }
}
