//! Creates, applies and deletes objects of any kind, and leaves those of other owners alone.
//!
//! An object is written only after it was found to be absent or the cluster's own, in a cache or by a
//! read. [`meta::is_own`] decides that.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use standby_api::names;
use standby_operator_core::resources::meta;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::{StepError, inherit};
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, CallPolicy, MANAGER, call_api, call_hedged};
use crate::k8s::find::Find as _;
use crate::mutant::Mutant;

/// A kind whose objects live in the cluster's namespace.
pub trait Object:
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
    if post(context, cluster, object, false).await? {
        return Ok(());
    }
    if Mutant::ExistingObjectReplaced.is_on() {
        Box::pin(delete_own::<K>(context, cluster, node)).await?;
    }
    let existing = read_metadata::<K>(context, cluster, node, BACKGROUND).await?;
    // If the object is ours or was just deleted, the cache was merely stale.
    let ours = existing.is_none_or(|existing| {
        let labels = existing.labels.unwrap_or_default();
        labels.get(names::LABEL_CLUSTER) == Some(&cluster.name)
    });
    ours.then_some(()).ok_or_else(|| StepError::NameTaken {
        kind: K::kind(&()).into_owned(),
        node: node.to_owned(),
        cluster: cluster.name.clone(),
    })
}

/// Checks that the API server would accept `object`. Its predecessor may still have the name, which is
/// checked last.
pub(super) async fn dry_run<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    object: &K,
) -> Result<(), StepError> {
    post(context, cluster, object, true).await.map(drop)
}

/// Returns `false` if the name is taken.
async fn post<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    object: &K,
    dry_run: bool,
) -> Result<bool, StepError> {
    let api: &Api<K> = &Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = &PostParams {
        dry_run,
        field_manager: Some(MANAGER.into()),
    };
    let mode = if dry_run { " as a dry run" } else { "" };
    let create = |object: K| async move {
        let what = format!("create {} {}{mode}", K::kind(&()), object.name_any());
        match call_api(BACKGROUND, what, api.create(params, &object)).await {
            Err(error) if error.is_conflict() => Ok(false),
            created => Ok(created.map(|_| true)?),
        }
    };
    inherit::write(cluster, object, create).await
}

pub(super) async fn read<K: Object>(
    context: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<K>, ApiError> {
    let api: Api<K> = Api::namespaced(context.client.clone(), namespace);
    let what = format!("read {} {name}", K::kind(&()));
    call_api(BACKGROUND, what, api.find(name)).await
}

pub(super) async fn read_metadata<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    policy: CallPolicy,
) -> Result<Option<ObjectMeta>, ApiError> {
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let what = format!("read {} {name}", K::kind(&()));
    let found = call_api(policy, what, api.find_metadata(name)).await?;
    Ok(found.map(|found| found.metadata))
}

/// The UID of the object `name`, if it exists. Fails if it is not the cluster's.
pub(super) async fn own_uid<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<Option<String>, StepError> {
    let found = read_metadata::<K>(context, cluster, name, BACKGROUND).await?;
    check_own::<K>(cluster, name, found.as_ref())?;
    Ok(found.map(|found| found.uid.unwrap_or_default()))
}

fn check_own<K: Object>(
    cluster: &ValidatedCluster,
    name: &str,
    found: Option<&ObjectMeta>,
) -> Result<(), StepError> {
    if found.is_none_or(|found| meta::is_own(cluster, found)) {
        return Ok(());
    }
    Err(StepError::Foreign(vec![format!("{} {name}", K::kind(&()))]))
}

/// Creates `object` or updates the cluster's own. Fails if another has its name.
pub async fn apply_own<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    object: &K,
) -> Result<(), StepError> {
    let found = read_metadata::<K>(context, cluster, &object.name_any(), BACKGROUND).await?;
    let object = inherit::added(cluster, object);
    let applied = apply_over(context, cluster, object, found.as_ref(), BACKGROUND);
    applied.await.map(drop)
}

/// Applies `object` as it is, if the caller has just read it as `found`. Returns it as stored.
pub(super) async fn apply_over<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    mut object: K,
    found: Option<&ObjectMeta>,
    policy: CallPolicy,
) -> Result<K, StepError> {
    check_own::<K>(cluster, &object.name_any(), found)?;
    // Another client may create or replace the object after the read. Then the write must fail.
    object.meta_mut().uid = found.and_then(|found| found.uid.clone());
    let on_conflict = match found {
        Some(_) => OnConflict::Overwrite,
        None => OnConflict::Fail,
    };
    Ok(apply(context, &object, on_conflict, policy).await?)
}

/// What an apply does with fields that another client has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnConflict {
    /// Take them over. Only for an object that is known to be the cluster's.
    Overwrite,
    /// Fail, because an object that was expected to be absent would be another's.
    Fail,
}

/// Applies the complete desired state of an object with server-side apply.
pub(super) async fn apply<K: Object>(
    context: &Context,
    object: &K,
    on_conflict: OnConflict,
    policy: CallPolicy,
) -> Result<K, ApiError> {
    let namespace = object.namespace().unwrap_or_default();
    let name = object.name_any();
    let api: Api<K> = Api::namespaced(context.client.clone(), &namespace);
    let mut params = PatchParams::apply(MANAGER);
    params.force = on_conflict == OnConflict::Overwrite;
    let what = format!("apply {} {name}", K::kind(&()));
    let patch = Patch::Apply(object);
    call_hedged(policy, what, || api.patch(&name, &params, &patch)).await
}

/// Applies `object`, or deletes the cluster's own object `name` if it is `None`.
pub(super) async fn apply_or_delete<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    object: Option<&K>,
) -> Result<(), StepError> {
    match object {
        Some(object) => apply_own(context, cluster, object).await,
        None => Ok(delete_own::<K>(context, cluster, name).await?),
    }
}

pub(super) async fn delete_own<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<(), ApiError> {
    let found = read_metadata::<K>(context, cluster, name, BACKGROUND).await?;
    let Some(own) = found.filter(|found| meta::is_own(cluster, found)) else {
        return Ok(());
    };
    let uid = own.uid.unwrap_or_default();
    delete::<K>(context, cluster, name, &uid, DeleteParams::default()).await
}

/// Deletes the object named after the cluster if the operator manages it. A user may have created
/// their own instead.
pub(super) async fn remove_managed<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
) -> Result<(), StepError> {
    let name = &cluster.name;
    let found = read_metadata::<K>(context, cluster, name, BACKGROUND).await?;
    let found = found.unwrap_or_default();
    let mut managers = found.managed_fields.iter().flatten();
    if managers.any(|entry| entry.manager.as_deref() == Some(MANAGER)) {
        let uid = found.uid.unwrap_or_default();
        delete::<K>(context, cluster, name, &uid, DeleteParams::default()).await?;
    }
    Ok(())
}

/// Deletes the object with this `uid`, unless it is gone.
pub(super) async fn delete<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    uid: &str,
    mut params: DeleteParams,
) -> Result<(), ApiError> {
    params.preconditions.get_or_insert_default().uid = Some(uid.to_owned());
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let what = format!("delete {} {name}", K::kind(&()));
    ignore_gone(call_api(BACKGROUND, what, api.delete(name, &params)).await)
}

/// Sends a merge patch, unless the object is gone or fails a condition in the patch. Unlike an apply,
/// it cannot recreate a deleted object. `verb` describes it in errors.
pub(super) async fn merge<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    verb: &str,
    name: &str,
    patch: Value,
) -> Result<(), ApiError> {
    let params = PatchParams::apply(MANAGER);
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let (kind, patch) = (K::kind(&()), Patch::Merge(patch));
    let call = api.patch_metadata(name, &params, &patch);
    ignore_gone(call_api(BACKGROUND, format!("{verb} {kind} {name}"), call).await)
}

/// Treats a missing or replaced object as success.
pub(super) fn ignore_gone<T>(result: Result<T, ApiError>) -> Result<(), ApiError> {
    match result {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        other => other.map(|_| ()),
    }
}
