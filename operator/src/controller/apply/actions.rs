//! Applies the plan's background actions and the objects derived from the spec. Every step is
//! idempotent, so it is safe to interrupt at any point.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use serde_json::json;
use standby_api::{StandbyCluster, names};
use standby_operator_core::model::Recorded;
use standby_operator_core::model::{Action, PlannedAction};
use standby_operator_core::observe::record_eligible_hosts;
use standby_operator_core::reconciler::ViewRecord;
use standby_operator_core::resources::service::Access;
use standby_operator_core::resources::{meta, pdb, pvc, service};
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::Impact;
use tracing::{info, warn};

use super::objects::{
    apply_own, create, delete, ignore_gone, merge, read, read_metadata, remove_managed,
};
use super::pki::ApplyOutcome;
use super::services::apply_service;
use super::users::UsersWork;
use super::{
    StepError, discard, feed, finalizers, inherit, pki, pods, policies, storage, user_objects, view,
};
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, MANAGER, MANAGER_ROLE, call_api};
use crate::key::Key;

/// Applies the objects derived from the spec alone. A rejected object does not block the others.
/// Fails only if the finalizer cannot be added, since nothing may be created before that.
pub async fn objects(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
    users: &UsersWork,
) -> Result<ApplyOutcome, StepError> {
    // Without the finalizer, deleting the cluster would garbage-collect its volumes regardless of
    // the deletion policy.
    add_finalizer(context, cluster).await?;
    // What protects the data comes before what serves it.
    let checked = Box::pin(policies::ensure(context, cluster, policies::Mode::Apply)).await;
    // A renewal rewrites a Secret's list of inherited keys, so those that left the spec must go before.
    let inherited = Box::pin(inherit::update_all(context, cluster, pods)).await;
    // Certificates precede the Services, because pods cannot start without them.
    let certificates = pki::ensure_all(context, cluster, pods, users).await;
    let mut outcome = certificates.unwrap_or_else(ApplyOutcome::from);
    outcome.open_policies = checked.open;
    outcome.check(checked.result);
    for access in Access::ALL {
        let wanted = service::service(cluster, access);
        let exists = context.caches.service_matches(&wanted).is_some();
        let impact = match access {
            _ if exists => Impact::Indirect,
            Access::ReadWrite => Impact::Writes,
            Access::ReadOnly | Access::Read => Impact::Clients,
        };
        outcome.check_needed(impact, apply_service(context, cluster, &wanted).await);
    }
    outcome.check(feed::service(context, cluster).await);
    outcome.check(user_objects::check(context, cluster).await);
    outcome.check(inherited);
    pods::mark_evictable(context, cluster).await;
    Ok(outcome)
}

/// What goes on while the cluster is paused or has no valid spec: certificates are renewed, and whatever
/// takes access away applies.
pub async fn while_paused(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
    users: &UsersWork,
    mode: policies::Mode,
) -> ApplyOutcome {
    let checked = Box::pin(policies::ensure(context, cluster, mode)).await;
    let certificates = pki::renew(context, cluster, pods, users).await;
    let mut outcome = certificates.unwrap_or_else(ApplyOutcome::from);
    outcome.open_policies = checked.open;
    outcome.check(checked.result);
    outcome
}

/// Applies the `PodDisruptionBudget`, or removes it if `min_available` is `None`.
pub async fn budget(
    context: &Context,
    cluster: &ValidatedCluster,
    min_available: Option<usize>,
) -> Result<(), StepError> {
    match min_available {
        Some(pods) => {
            let budget = pdb::pod_disruption_budget(cluster, pods);
            apply_own(context, cluster, &budget).await
        }
        None => remove_managed::<PodDisruptionBudget>(context, cluster).await,
    }
}

/// Adds the finalizer to the cluster, so that its PVCs can be retained before they are
/// garbage-collected.
async fn add_finalizer(context: &Context, cluster: &ValidatedCluster) -> Result<(), ApiError> {
    let key = Key::of(cluster);
    let known = context.caches.cluster(&key).and_then(Result::ok);
    if known.is_some_and(|known| {
        known
            .finalizers()
            .iter()
            .any(|finalizer| finalizer == names::FINALIZER_VIEW)
    }) {
        return Ok(());
    }
    let api: Api<StandbyCluster> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let held = Patch::Apply(json!({
        "apiVersion": format!("{}/{}", names::GROUP, names::VERSION),
        "kind": "StandbyCluster",
        "metadata": {"name": cluster.name, "finalizers": [names::FINALIZER_VIEW]},
    }));
    let params = PatchParams::apply(finalizers::MANAGER_FINALIZER).force();
    let call = api.patch_metadata(&cluster.name, &params, &held);
    call_api(BACKGROUND, "add the finalizer to the StandbyCluster", call)
        .await
        .map(|_| ())
}

/// Executes the plan's background actions in order. A failure does not stop the remaining actions,
/// so that one node's problem cannot block the others. Returns the first error; the next reconcile
/// plans again.
pub async fn actions(
    context: &Context,
    cluster: &ValidatedCluster,
    planned: &[PlannedAction],
) -> Result<(), StepError> {
    let mut first = None;
    let mut without_pvc = BTreeSet::new();
    let mut are_retained = true;
    for PlannedAction { action, why } in planned
        .iter()
        .filter(|planned| !planned.action.is_on_failover_path())
    {
        match action {
            // Not logged: these are idempotent and appear in every plan during deletion.
            Action::Release | Action::RetainPvcs { .. } => {}
            _ => info!(%action, %why, "acting"),
        }
        // PVCs that could not be retained would be garbage-collected with the cluster.
        if *action == Action::Release && !are_retained {
            break;
        }
        // The pod would mount and write to a foreign PVC with the same name.
        if matches!(action, Action::CreatePod { node, .. } if without_pvc.contains(node)) {
            continue;
        }
        let failed = execute(context, cluster, action).await.err();
        if let (Action::CreatePvc { node, .. }, Some(_)) = (action, &failed) {
            without_pvc.insert(node);
        }
        are_retained &= failed.is_none() || !matches!(action, Action::RetainPvcs { .. });
        if first.is_none() {
            first = failed;
        }
    }
    first.map_or(Ok(()), Err)
}

async fn execute(
    context: &Context,
    cluster: &ValidatedCluster,
    action: &Action,
) -> Result<(), StepError> {
    match action {
        Action::CreatePvc { node, bytes } => {
            let mut pvc = pvc::volume_claim(cluster, node, *bytes);
            let hosts: Vec<_> = context.caches.hosts().collect();
            record_eligible_hosts(&mut pvc.metadata, &hosts, cluster.for_node(node));
            create(context, cluster, node, &pvc).await?;
        }
        Action::OwnPvc { node } => set_pvc_owner(context, cluster, node, true).await?,
        Action::RecordPvcOrigin { node, record } => {
            let annotations = json!({names::ANNOTATION_ORIGIN: json!(record).to_string()});
            // The UID keeps the record off a successor of the PVC.
            let metadata = json!({"uid": record.pvc_uid, "annotations": annotations});
            patch_pvc_metadata(context, cluster, node, "annotate", metadata).await?;
        }
        Action::DiscardPvc { node, uid } => discard::pvc(context, cluster, node, uid).await?,
        Action::DiscardView(planned) => discard::view(context, cluster, planned).await?,
        Action::RecordPvcClass { node } => {
            let metadata = json!({"annotations": pvc::class_annotation(cluster.for_node(node))});
            patch_pvc_metadata(context, cluster, node, "annotate", metadata).await?;
        }
        Action::RetainPvcs { nodes } => {
            for node in nodes {
                let kept = set_pvc_owner(context, cluster, node, false).await;
                // Deleting the namespace removes the operator's role, and deletes the PVCs in any
                // case.
                if kept.as_ref().is_err_and(ApiError::is_forbidden)
                    && finalizers::namespace_is_terminating(context, &cluster.namespace).await
                {
                    break;
                }
                kept?;
            }
        }
        Action::CreatePod {
            node,
            revision,
            may_share_host,
        } => {
            pki::ensure(context, cluster, std::slice::from_ref(node)).await?;
            pods::create(context, cluster, node, *revision, *may_share_host).await?;
        }
        Action::DeletePod {
            node,
            uid,
            force,
            replacement,
        } => {
            if let Some(replacement) = replacement.filter(|replacement| replacement.dry_run) {
                pods::check_replacement(context, cluster, node, replacement.revision).await?;
            }
            delete_pod(context, cluster, node, uid, *force).await?;
        }
        Action::DeletePvc {
            node,
            uid,
            replacement_bytes,
        } => {
            if let Some(bytes) = replacement_bytes {
                storage::check_replacement(context, cluster, node, *bytes).await?;
            }
            delete_pvc(context, cluster, node, uid).await?;
        }
        Action::ExpandPvc { node, bytes } => expand_pvc(context, cluster, node, *bytes).await?,
        Action::LabelPod { node, role } => label_pod(context, cluster, node, role).await?,
        Action::Release => finalizers::release(context, cluster).await?,
        Action::RecordView { .. }
        | Action::PushView { .. }
        | Action::StepDown { .. }
        | Action::PublishEndpoint { .. }
        | Action::WithdrawEndpoint => {}
    }
    Ok(())
}

/// Sets or clears a PVC's owner reference, which decides whether it is deleted with the cluster.
/// Changes nothing else, because an adopted PVC may differ from the spec.
async fn set_pvc_owner(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    own: bool,
) -> Result<(), ApiError> {
    let key = Key::of(cluster);
    let cached = context.caches.pvcs(&key);
    let cached = cached.iter().filter(|pvc| pvc.name_any() == node);
    // The patch replaces the whole list, in which another tool may have added itself.
    let owners = cached.flat_map(|pvc| pvc.owner_references());
    let mut owners: Vec<_> = owners
        .filter(|owner| owner.kind != "StandbyCluster")
        .cloned()
        .collect();
    owners.extend(own.then(|| meta::owner(cluster)));
    let metadata = json!({"ownerReferences": (!owners.is_empty()).then_some(owners)});
    let verb = if own { "own" } else { "retain" };
    patch_pvc_metadata(context, cluster, node, verb, metadata).await
}

async fn patch_pvc_metadata(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    verb: &str,
    metadata: serde_json::Value,
) -> Result<(), ApiError> {
    let pvcs: Api<PersistentVolumeClaim> =
        Api::namespaced(context.client.clone(), &cluster.namespace);
    let patch = Patch::Merge(json!({"metadata": metadata}));
    let params = PatchParams::apply(MANAGER);
    let what = format!("{verb} PVC {node}");
    match call_api(BACKGROUND, what, pvcs.patch_metadata(node, &params, &patch)).await {
        Err(error) if error.is_not_found() => Ok(()),
        other => other.map(|_| ()),
    }
}

/// Raises a PVC's storage request. The storage driver performs the expansion.
async fn expand_pvc(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    bytes: u64,
) -> Result<(), ApiError> {
    let size = pvc::size(cluster.for_node(node), bytes);
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    merge::<PersistentVolumeClaim>(context, cluster, "expand", node, patch).await
}

async fn delete_pod(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    uid: &str,
    force: bool,
) -> Result<(), StepError> {
    let pvc = read_metadata::<PersistentVolumeClaim>(context, cluster, node, BACKGROUND).await?;
    // Deleting the pod lets a terminating PVC, and its volume, be deleted.
    let terminating = pvc.is_some_and(|pvc| pvc.deletion_timestamp.is_some());
    if terminating && view_needs_volume(context, cluster, node).await? == Some(true) {
        warn!(
            node,
            "not deleting the pod: the recorded view needs its volume"
        );
        return Ok(());
    }
    let params = DeleteParams {
        grace_period_seconds: force.then_some(0),
        ..DeleteParams::default()
    };
    Ok(delete::<Pod>(context, cluster, node, uid, params).await?)
}

/// Whether the live view lists the node in its complete set, or `None` if there is no view. The
/// plan may be stale, because the API was slow or this replica lost leadership, and the volume may
/// be the only other complete copy.
async fn view_needs_volume(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
) -> Result<Option<bool>, StepError> {
    let key = Key::of(cluster);
    let object = view::read(context, &key, BACKGROUND).await?;
    let mut record = ViewRecord::default();
    let recorded = record.on_read(object, Timestamp::now())?;
    Ok(match recorded {
        // A replica cluster has no complete set.
        Recorded::View(_) if record.closure().is_some() => Some(false),
        Recorded::Absent if cluster.sites.is_replica() => Some(false),
        Recorded::View(view) => Some(view.needs(node)),
        Recorded::Unknown | Recorded::Absent => None,
    })
}

/// Deletes a PVC unless the recorded view needs its volume. Without a view, it must have no volume.
async fn delete_pvc(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    uid: &str,
) -> Result<(), StepError> {
    let mut preconditions = Preconditions::default();
    let needed = view_needs_volume(context, cluster, node).await?;
    if needed.is_none() {
        let live = read::<PersistentVolumeClaim>(context, &cluster.namespace, node).await?;
        let unbound = live.filter(|pvc| {
            pvc.spec
                .as_ref()
                .is_some_and(|spec| spec.volume_name.is_none())
        });
        preconditions.resource_version = unbound.and_then(|pvc| pvc.resource_version());
    }
    if needed.unwrap_or(preconditions.resource_version.is_none()) {
        warn!(
            node,
            "not deleting the PVC: the recorded view needs its volume"
        );
        return Ok(());
    }
    let params = DeleteParams::default().preconditions(preconditions);
    Ok(delete::<PersistentVolumeClaim>(context, cluster, node, uid, params).await?)
}

async fn label_pod(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    role: &str,
) -> Result<(), ApiError> {
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.namespace);
    // Unlike server-side apply, a merge patch cannot recreate a deleted pod.
    let label = Patch::Merge(json!({"metadata": {"labels": {names::LABEL_ROLE: role}}}));
    let params = PatchParams::apply(MANAGER_ROLE);
    let call = pods.patch_metadata(node, &params, &label);
    ignore_gone(call_api(BACKGROUND, format!("label pod {node}"), call).await)
}
