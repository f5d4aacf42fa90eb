//! Creates and annotates pods.

use k8s_openapi::api::core::v1::{NodeSelector, Pod};
use kube::ResourceExt;
use serde_json::json;
use standby_api::names::ANNOTATION_CERTIFICATES_CHANGED;
use standby_operator_core::observe::pod::phase;
use standby_operator_core::observe::{Volumes, record_eligible_hosts};
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::pod::eviction::{
    self, ANNOTATION_DO_NOT_DISRUPT, ANNOTATION_SAFE_TO_EVICT, Update,
};
use standby_operator_core::resources::pod::{
    allow_shared_host, pin_to_volume, pod, requires_host_spread, resource_quota,
};
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::warn;

use super::storage::volume_affinity;
use super::{StepError, objects, user_objects};
use crate::context::Context;
use crate::k8s::call::ApiError;
use crate::key::Key;

/// The status codes with which admission plugins, policies and webhooks refuse an object.
const REFUSAL_CODES: [u16; 3] = [400, 403, 422];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Create {
        may_share_host: bool,
    },
    DryRun,
    /// A dry run while the pod that is to be replaced still exists.
    Replacement,
}

impl Mode {
    fn creates(self) -> bool {
        matches!(self, Self::Create { .. })
    }
}

/// Creates a node's pod of `revision`, or of the other one if the API server accepts only that.
pub(super) async fn create(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    revision: Revision,
    may_share_host: bool,
) -> Result<(), StepError> {
    let create = Mode::Create { may_share_host };
    let cluster = cluster.for_node(node);
    let planned = cluster.at(revision);
    let other = cluster.at(match revision {
        Revision::Desired => Revision::LastHealthy,
        Revision::LastHealthy => Revision::Desired,
    });
    let is_refusal =
        |error: &_| is_refusal(error) || matches!(error, StepError::Unprotected { .. });
    let refusal = match submit(context, planned, node, create).await {
        Err(error) if is_refusal(&error) && cluster.history.last_healthy.is_some() => error,
        result => return result,
    };
    if submit(context, other, node, Mode::DryRun).await.is_err() {
        return Err(refusal);
    }
    // A quota counts a deleted pod for a moment. The dry run may have passed only because that
    // moment is over, so the planned spec gets another attempt.
    match submit(context, planned, node, create).await {
        Err(refusal) if is_refusal(&refusal) => {
            warn!(node, %refusal, "creating the pod from the other spec");
            submit(context, other, node, create).await
        }
        result => result,
    }
}

/// Checks that the successor of the node's pod has its Secrets and `ConfigMap`s, and by a dry run that
/// the API server would accept it.
pub(super) async fn check_replacement(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    revision: Revision,
) -> Result<(), StepError> {
    let cluster = cluster.for_node(node).at(revision);
    // The API server accepts a pod whose Secret is missing, but that pod never starts.
    match user_objects::check(context, cluster).await {
        Err(error @ StepError::UserObject { .. }) => {
            let (node, why) = (node.to_owned(), error.to_string());
            return Err(StepError::PodCannotStart { node, why });
        }
        result => result?,
    }
    let Err(error) = submit(context, cluster, node, Mode::Replacement).await else {
        return Ok(());
    };
    if let StepError::Unprotected { .. } = error {
        let (node, why) = (node.to_owned(), error.to_string());
        return Err(StepError::PodCannotStart { node, why });
    }
    let Some(why) = refusal_message(&error) else {
        return Err(error);
    };
    Err(StepError::PodRefused {
        node: node.to_owned(),
        why: why.to_owned(),
    })
}

/// Submits a node's pod. If the API server refuses it, tries again without what the operator added
/// of its own accord: GKE Autopilot admits node affinity only on certain labels, and a `LimitRange`
/// may not suit the default requests.
async fn submit(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    mode: Mode,
) -> Result<(), StepError> {
    super::policies::check_pod(context, cluster, node).await?;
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
    let is_local = volume
        .as_ref()
        .is_some_and(|volume| !is_movable(context, volume, affinity.clone()));
    let hosts: Vec<_> = context.caches.hosts().collect();
    let may_share_host = matches!(mode, Mode::Create { may_share_host } if may_share_host);
    let build = |cluster| {
        let mut pods = variants(cluster, node, volume.as_deref(), affinity.as_ref());
        for pod in &mut pods {
            record_eligible_hosts(&mut pod.metadata, &hosts, cluster);
            if may_share_host && requires_host_spread(cluster) {
                allow_shared_host(pod);
            }
        }
        if is_local {
            eviction::protected_first(cluster, pods)
        } else {
            pods
        }
    };
    let preferred = build(cluster);
    let refusal = match submit_any(context, cluster, node, &preferred, mode).await {
        Err(error) if is_refusal(&error) => error,
        other => return other,
    };
    let mut without_requests = Box::new(cluster.for_node(node).clone());
    without_requests.default_requests.clear();
    let others = build(&without_requests);
    if others == preferred {
        return Err(refusal);
    }
    match submit_any(context, cluster, node, &others, mode).await {
        Ok(()) => {
            warn!(node, %refusal, "the pod is accepted only without the default requests");
            Ok(())
        }
        Err(error) if !mode.creates() && exceeds_quota(&error) && !exceeds_quota(&refusal) => {
            Err(error)
        }
        // A quota refuses a pod without requests too, but only this error names the amounts.
        Err(_) => Err(refusal),
    }
}

/// The pod with its volume's node affinity, if there is one, and then without.
fn variants(
    cluster: &ValidatedCluster,
    node: &str,
    volume: Option<&str>,
    affinity: Option<&NodeSelector>,
) -> Vec<Pod> {
    let build = |affinity: Option<NodeSelector>| {
        let mut pod = pod(cluster, node);
        if let Some(volume) = volume {
            pin_to_volume(&mut pod, volume, affinity);
        }
        pod
    };
    let mut all = vec![build(affinity.cloned()), build(None)];
    all.dedup();
    all
}

/// Submits the first of `pods` that is not refused.
async fn submit_any(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    pods: &[Pod],
    mode: Mode,
) -> Result<(), StepError> {
    let (last, others) = pods.split_last().expect("there is always one variant");
    for pod in others {
        match submit_one(context, cluster, node, pod, mode).await {
            Err(error) if is_refusal(&error) => {
                warn!(node, %error, "trying again without the volume's node affinity or protection");
            }
            other => return other,
        }
    }
    submit_one(context, cluster, node, last, mode).await
}

async fn submit_one(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    pod: &Pod,
    mode: Mode,
) -> Result<(), StepError> {
    if mode.creates() {
        return objects::create(context, cluster, node, pod).await;
    }
    let Err(error) = objects::dry_run(context, cluster, pod).await else {
        return Ok(());
    };
    // Quotas still count the old pod. They come after every other check but that of the name.
    if mode == Mode::Replacement
        && let Some(why) = refusal_message(&error).filter(|why| resource_quota::is_exceeded(why))
    {
        // The cache drops the resources of pods.
        let old = objects::read::<Pod>(context, &cluster.namespace, node).await?;
        let specs = old
            .as_ref()
            .and_then(|old| old.spec.as_ref())
            .zip(pod.spec.as_ref());
        if specs.is_none_or(|(old, new)| resource_quota::fits_in_place_of(why, old, new)) {
            return Ok(());
        }
    }
    Err(error)
}

pub(super) fn refusal_message(error: &StepError) -> Option<&str> {
    let StepError::Api(ApiError::Kube { source, .. }) = error else {
        return None;
    };
    match &**source {
        kube::Error::Api(status) if REFUSAL_CODES.contains(&status.code) => Some(&status.message),
        _ => None,
    }
}

fn exceeds_quota(error: &StepError) -> bool {
    refusal_message(error).is_some_and(resource_quota::is_exceeded)
}

pub(super) fn is_refusal(error: &StepError) -> bool {
    refusal_message(error).is_some()
}

/// The name of the `PersistentVolume` that is bound to a node's PVC.
fn volume_of(context: &Context, cluster: &ValidatedCluster, node: &str) -> Option<String> {
    let pvcs = context.caches.pvcs(&Key::of(cluster));
    let pvc = pvcs.iter().find(|pvc| pvc.name_any() == node)?;
    pvc.spec.as_ref()?.volume_name.clone()
}

/// Tells autoscalers which pods they may evict. That is known only once a pod has started, because its
/// volume may not exist before, or may get its affinity when it is attached. After a failure, the next
/// apply tries again.
pub(in crate::controller) async fn mark_evictable(context: &Context, cluster: &ValidatedCluster) {
    let mut pods = context.caches.pods(&Key::of(cluster));
    let backup_pods = Task::ALL.map(|task| task.pod_name(&cluster.name));
    pods.retain(|pod| !backup_pods.contains(&pod.name_any()));
    pods.retain(|pod| phase(pod) != Some("Pending"));
    for pod in pods {
        if let Err(error) = mark(context, cluster, &pod).await {
            warn!(%error, "cannot annotate a pod for autoscalers");
        }
    }
}

async fn mark(context: &Context, cluster: &ValidatedCluster, pod: &Pod) -> Result<(), ApiError> {
    let name = pod.name_any();
    let current = pod.annotations().get(ANNOTATION_SAFE_TO_EVICT);
    let update = eviction::update(cluster, &name, current.map(String::as_str));
    let lacks_protection = eviction::lacks_protection(cluster, &name, pod.annotations());
    let can_move = match volume_of(context, cluster, &name) {
        Some(volume) if lacks_protection || update == Some(Update::FromVolume) => {
            Some(can_move(context, volume).await?)
        }
        _ => None,
    };
    if lacks_protection && can_move == Some(false) {
        annotate(
            context,
            cluster,
            pod,
            ANNOTATION_DO_NOT_DISRUPT,
            Some("true".into()),
        )
        .await?;
    }
    let value = match (update, can_move) {
        (Some(Update::Remove), _) => None,
        (Some(Update::FromVolume), Some(can_move)) => Some(can_move.to_string()),
        _ => return Ok(()),
    };
    annotate(context, cluster, pod, ANNOTATION_SAFE_TO_EVICT, value).await
}

/// Annotates the pods with the time at which their certificates were last written, which makes the
/// kubelets update the files of their Secrets at once. The annotation shows which pods are left, so a
/// new leader can continue.
///
/// Returns false if a call must be repeated. A refusal is only logged: it must not stop a revocation,
/// and the kubelets update the files within 90 s anyway.
pub(super) async fn refresh_secret_files(
    context: &Context,
    cluster: &ValidatedCluster,
    written_at: jiff::Timestamp,
) -> bool {
    const KEY: &str = ANNOTATION_CERTIFICATES_CHANGED;
    let value = Some(written_at.to_string());
    let mut is_complete = true;
    for pod in context.caches.pods(&Key::of(cluster)) {
        if pod.annotations().get(KEY) != value.as_ref()
            && let Err(error) = annotate(context, cluster, &pod, KEY, value.clone()).await
        {
            warn!(%error, "cannot set {KEY}");
            is_complete &= is_refusal(&error.into());
        }
    }
    is_complete
}

async fn annotate(
    context: &Context,
    cluster: &ValidatedCluster,
    pod: &Pod,
    key: &str,
    value: Option<String>,
) -> Result<(), ApiError> {
    // The UID keeps the patch from a successor, which may have another volume.
    let patch = json!({"metadata": {"uid": pod.uid(), "annotations": {key: value}}});
    objects::merge::<Pod>(context, cluster, "annotate", &pod.name_any(), patch).await
}

async fn can_move(context: &Context, volume: String) -> Result<bool, ApiError> {
    let affinity = volume_affinity(context, &volume).await?;
    Ok(is_movable(context, &volume, affinity))
}

fn is_movable(context: &Context, volume: &str, affinity: Option<NodeSelector>) -> bool {
    let mut volumes = Volumes::default();
    volumes.set_affinity(volume.to_owned(), affinity);
    volumes.place(0, || context.caches.hosts().collect());
    volumes.is_movable(volume)
}

#[cfg(test)]
mod tests;
