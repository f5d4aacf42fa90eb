//! Writes `spec.inheritedMetadata` to new objects, and to those that are never applied again.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use standby_api::{Metadata, StandbyView};
use standby_operator_core::resources::backup::{self, Task};
use standby_operator_core::resources::inherited::{self, Existing};
use standby_operator_core::resources::meta;
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::warn;

use super::objects::{Object, read_metadata};
use super::pods::is_refusal;
use super::{StepError, adopt};
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND};
use crate::key::Key;

/// A copy of the newly built `object` with the inherited metadata.
pub(super) fn added<K: Object>(cluster: &ValidatedCluster, object: &K) -> K {
    let mut object = object.clone();
    inherited::add(cluster, object.meta_mut());
    object
}

/// Writes an object that a failover may need. A policy may demand the inherited metadata or refuse it,
/// so after a refusal the object is written without. [`update_all`] reports such a policy.
pub(super) async fn write<K: Object, T, F: Future<Output = Result<T, StepError>>>(
    cluster: &ValidatedCluster,
    object: &K,
    write: impl Fn(K) -> F,
) -> Result<T, StepError> {
    let refusal = match Box::pin(write(added(cluster, object))).await {
        Err(error) if is_refusal(&error) && cluster.inherited != Metadata::default() => error,
        result => return result,
    };
    warn!(%refusal, "trying again without spec.inheritedMetadata");
    let result = Box::pin(write(object.clone())).await;
    result.map_err(|error| if is_refusal(&error) { refusal } else { error })
}

/// Updates the pods, PVCs, Secrets, the view and the archiver's objects in place, and returns the first
/// error. A cluster without inherited metadata costs no API call.
pub(super) async fn update_all(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
) -> Result<(), ApiError> {
    let key = Key::of(cluster);
    let mut pvcs = context.caches.pvcs(&key);
    let mut nodes: BTreeSet<String> = pvcs.iter().map(|pvc| pvc.name_any()).collect();
    nodes.extend(pods.iter().cloned());
    pvcs.retain(|pvc| inherited::patch(cluster, &pvc.metadata, Existing::Replace).is_some());
    let is_wanted = cluster.inherited != Metadata::default();
    let mut result = Ok(());
    if is_wanted || !pvcs.is_empty() {
        result = update_uncached(context, cluster, &Vec::from_iter(nodes)).await;
    }
    // After a removal, only the PVCs show that uncached objects may be left to update.
    if is_wanted || result.is_ok() {
        for pvc in pvcs {
            let name = pvc.name_any();
            let updated =
                update::<PersistentVolumeClaim>(context, cluster, &name, Existing::Replace);
            result = result.and(updated.await);
        }
    }
    for pod in &context.caches.pods(&key) {
        if inherited::patch(cluster, &pod.metadata, Existing::Keep).is_some() {
            let name = pod.name_any();
            result = result.and(update::<Pod>(context, cluster, &name, Existing::Keep).await);
        }
    }
    result
}

async fn update_uncached(
    context: &Context,
    cluster: &ValidatedCluster,
    nodes: &[String],
) -> Result<(), ApiError> {
    let name = &cluster.name;
    let mut result = update::<StandbyView>(context, cluster, name, Existing::Replace).await;
    let leaves = adopt::leaf_names(cluster, nodes).into_iter();
    for name in leaves.chain(adopt::authority_names(cluster)) {
        // The metadata that a user has for its Secret is more specific.
        let is_users = (cluster.user_secrets().iter()).any(|secret| secret.name == name);
        let existing = if is_users {
            Existing::Keep
        } else {
            Existing::Replace
        };
        result = result.and(update::<Secret>(context, cluster, &name, existing).await);
    }
    let policy = backup::policy_name(name);
    result =
        result.and(update::<NetworkPolicy>(context, cluster, &policy, Existing::Replace).await);
    let archive = cluster.backups.archive.as_ref();
    if archive.is_some_and(|archive| archive.store.workload_identity.is_some()) {
        let name = Task::Archive.account_name(name);
        result =
            result.and(update::<ServiceAccount>(context, cluster, &name, Existing::Keep).await);
    }
    result
}

/// Reads even a cached object, because a stale list of its inherited keys would leave some behind.
async fn update<K: Object>(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    existing: Existing,
) -> Result<(), ApiError> {
    let found = read_metadata::<K>(context, cluster, name, BACKGROUND).await?;
    let own = found.filter(|found| meta::is_own(cluster, found));
    let Some(patch) = own.and_then(|own| inherited::patch(cluster, &own, existing)) else {
        return Ok(());
    };
    let verb = "give spec.inheritedMetadata to";
    adopt::patch::<K>(context, cluster, verb, name, patch).await
}

#[cfg(test)]
mod tests;
