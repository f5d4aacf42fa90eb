//! The writes to pods that depend on their volumes: creation, and the autoscaler's annotation.

use k8s_openapi::api::core::v1::{NodeSelector, Pod};
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::pod::eviction::{self, ANNOTATION_SAFE_TO_EVICT, Update};
use standby_operator_core::resources::pod::{pin_to_volume, pod};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::warn;

use super::StepError;
use super::objects::{self, ignore_gone};
use super::storage::volume_affinity;
use crate::context::Context;
use crate::controller::observe::Volumes;
use crate::k8s::call::{ApiError, BACKGROUND, MANAGER, call_api};
use crate::key::Key;

/// The status codes with which admission plugins, policies and webhooks refuse an object.
const REFUSAL_CODES: [u16; 3] = [400, 403, 422];

/// Creates a node's pod. If the API server refuses it, tries again without what the operator added
/// of its own accord: GKE Autopilot admits node affinity only on certain labels, and a `LimitRange`
/// may not suit the default requests.
pub(super) async fn create(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
) -> Result<(), StepError> {
    let volume = volume_of(context, cluster, node);
    let affinity = match &volume {
        Some(volume) => match volume_affinity(context, volume).await {
            // The scheduler enforces the affinity anyway. Without the hint it only spreads pods
            // less accurately.
            Err(error) if error.is_forbidden() => None,
            affinity => affinity?,
        },
        None => None,
    };
    let build = |cluster| variants(cluster, node, volume.as_deref(), affinity.as_ref());
    let preferred = build(cluster);
    let refusal = match create_any(context, cluster, node, &preferred).await {
        Err(error) if is_refusal(&error) => error,
        other => return other,
    };
    let mut without_requests = cluster.for_node(node).clone();
    without_requests.default_requests.clear();
    let others = build(&without_requests);
    if others != preferred && create_any(context, cluster, node, &others).await.is_ok() {
        warn!(node, %refusal, "created the pod without the default requests");
        return Ok(());
    }
    // A quota refuses a pod without requests too, but only this error names the amounts.
    Err(refusal)
}

/// The pod with its volume's node affinity, if there is one, and then without.
fn variants(
    cluster: &ValidatedCluster,
    node: &str,
    volume: Option<&str>,
    affinity: Option<&NodeSelector>,
) -> Vec<Pod> {
    let build = |affinity: Option<NodeSelector>| {
        let mut pod = pod(cluster, node, None);
        if let Some(volume) = volume {
            pin_to_volume(&mut pod, volume, affinity);
        }
        pod
    };
    let mut all = vec![build(affinity.cloned()), build(None)];
    all.dedup();
    all
}

/// Creates the first of `pods` that is not refused.
async fn create_any(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    pods: &[Pod],
) -> Result<(), StepError> {
    let (last, others) = pods.split_last().expect("there is always one variant");
    for pod in others {
        match objects::create(context, cluster, node, pod).await {
            Err(error) if is_refusal(&error) => {
                warn!(node, %error, "trying again without the volume's node affinity");
            }
            other => return other,
        }
    }
    objects::create(context, cluster, node, last).await
}

fn is_refusal(error: &StepError) -> bool {
    matches!(error, StepError::Api(ApiError::Kube { source, .. })
        if matches!(&**source, kube::Error::Api(status) if REFUSAL_CODES.contains(&status.code)))
}

fn key_of(cluster: &ValidatedCluster) -> Key {
    Key {
        namespace: cluster.namespace.clone(),
        name: cluster.name.clone(),
    }
}

/// The name of the `PersistentVolume` that is bound to a node's PVC.
fn volume_of(context: &Context, cluster: &ValidatedCluster, node: &str) -> Option<String> {
    let pvcs = context.caches.pvcs(&key_of(cluster));
    let pvc = pvcs.iter().find(|pvc| pvc.name_any() == node)?;
    pvc.spec.as_ref()?.volume_name.clone()
}

/// Tells cluster-autoscaler which pods it may evict. That cannot be done when a pod is created,
/// because its volume may not exist yet. A failure only keeps a host from being removed, and the
/// next apply tries again.
pub(super) async fn mark_evictable(context: &Context, cluster: &ValidatedCluster) {
    let mut pods = context.caches.pods(&key_of(cluster));
    let backup_pods = Task::ALL.map(|task| task.pod_name(&cluster.name));
    pods.retain(|pod| !backup_pods.contains(&pod.name_any()));
    for pod in pods {
        if let Err(error) = mark(context, cluster, &pod).await {
            warn!(%error, "cannot set {ANNOTATION_SAFE_TO_EVICT}");
        }
    }
}

async fn mark(context: &Context, cluster: &ValidatedCluster, pod: &Pod) -> Result<(), ApiError> {
    let name = pod.name_any();
    let current = pod.annotations().get(ANNOTATION_SAFE_TO_EVICT);
    let update = eviction::update(cluster, &name, current.map(String::as_str));
    let value = match (update, volume_of(context, cluster, &name)) {
        (Some(Update::Remove), _) => None,
        (Some(Update::FromVolume), Some(volume)) => {
            Some(can_move(context, volume).await?.to_string())
        }
        _ => return Ok(()),
    };
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.namespace);
    // The UID keeps the patch from a successor, which may have another volume.
    let patch = Patch::Merge(json!({"metadata": {
        "uid": pod.uid(),
        "annotations": {ANNOTATION_SAFE_TO_EVICT: value},
    }}));
    let params = PatchParams {
        field_manager: Some(MANAGER.into()),
        ..PatchParams::default()
    };
    let call = pods.patch_metadata(&name, &params, &patch);
    ignore_gone(call_api(BACKGROUND, format!("annotate pod {name}"), call).await)
}

async fn can_move(context: &Context, volume: String) -> Result<bool, ApiError> {
    let affinity = volume_affinity(context, &volume).await?;
    let mut volumes = Volumes::default();
    volumes.set_affinity(volume.clone(), affinity);
    volumes.place(0, || context.caches.hosts().collect());
    Ok(volumes.is_movable(&volume))
}

#[cfg(test)]
mod tests;
