//! Everything of a plan that is not on the hot path, and the objects that only follow from the
//! specification. Safe at any point of interruption: every step is idempotent.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;
use standby_api::{NodeRole, StandbyCluster, names};
use standby_operator_core::build::service::Access;
use standby_operator_core::build::{
    meta, network_policy, pod as build_pod, pod_disruption_budget, service, volume_claim,
};
use standby_operator_core::observe::Recorded;
use standby_operator_core::plan::{Action, PlannedAction};
use standby_operator_core::validate::ValidatedCluster;
use tracing::{info, warn};

use super::pki::Made;
use super::view::Held;
use super::{StepError, finalizers, pki, view};
use crate::context::{Context, Key};
use crate::k8s::call::{ApiError, MANAGER, MANAGER_ROLE, USUAL, apply, within};

/// The objects that follow from the specification alone. Applied at the start, when the
/// specification changed, and now and then. One that is refused keeps no other from being applied. Fails
/// only when nothing may be made of the cluster yet.
pub async fn objects(
    context: &Context,
    cluster: &ValidatedCluster,
    pods: &[String],
) -> Result<Made, StepError> {
    // Volumes of a cluster that is not held would be collected with it, wanted or not.
    hold(context, cluster).await?;
    // Certificates first: pods do not start without.
    let certificates = pki::keep(context, cluster, pods).await;
    let mut made = certificates.unwrap_or_else(Made::from);
    for access in Access::ALL {
        made.took(apply(&context.client, &service::service(cluster, access), USUAL).await);
    }
    made.took(match network_policy::network_policy(cluster) {
        Some(policy) => apply(&context.client, &policy, USUAL).await.map(|_| ()),
        None => remove::<NetworkPolicy>(context, cluster).await,
    });
    Ok(made)
}

/// How many pods a drain must leave; none: it has no say, and there is no budget.
pub async fn budget(
    context: &Context,
    cluster: &ValidatedCluster,
    must_stay: Option<usize>,
) -> Result<(), ApiError> {
    match must_stay {
        Some(pods) => {
            let budget = pod_disruption_budget::pod_disruption_budget(cluster, pods);
            apply(&context.client, &budget, USUAL).await.map(|_| ())
        }
        None => remove::<PodDisruptionBudget>(context, cluster).await,
    }
}

/// Removes an object named like the cluster that is not wanted any more, if it is ours: people may have made one of their
/// own in its place.
async fn remove<K>(context: &Context, cluster: &ValidatedCluster) -> Result<(), ApiError>
where
    K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
        + serde::de::DeserializeOwned
        + Clone
        + std::fmt::Debug,
{
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let what = |verb| format!("{verb} {} {}", K::kind(&()), cluster.name);
    let found = within(USUAL, what("get"), api.get_metadata_opt(&cluster.name)).await?;
    let by_us = |entry: &ManagedFieldsEntry| entry.manager.as_deref() == Some(MANAGER);
    let Some(ours) = found.filter(|found| found.managed_fields().iter().any(by_us)) else {
        return Ok(());
    };
    let exactly = DeleteParams::default().preconditions(Preconditions {
        uid: ours.uid(),
        resource_version: None,
    });
    gone(within(USUAL, what("delete"), api.delete(&cluster.name, &exactly)).await)
}

/// Holds the cluster's resource by a finalizer, so that its volumes can be let go of before they are
/// collected with it.
async fn hold(context: &Context, cluster: &ValidatedCluster) -> Result<(), ApiError> {
    let key = Key {
        namespace: cluster.namespace.clone(),
        name: cluster.name.clone(),
    };
    let known = context.stores.cluster(&key).and_then(Result::ok);
    if known.is_some_and(|known| {
        known
            .finalizers()
            .iter()
            .any(|it| it == names::FINALIZER_VIEW)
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
    within(USUAL, "hold the StandbyCluster", call)
        .await
        .map(|_| ())
}

/// Carries out the planned actions that are not hot, in order. One that fails does not keep the
/// others from being tried: what ails one node must not hold up the rest. The first failure is
/// returned, and the next turn plans anew.
pub async fn actions(
    context: &Context,
    cluster: &ValidatedCluster,
    planned: &[PlannedAction],
) -> Result<(), StepError> {
    let mut first = None;
    let mut unclaimed = BTreeSet::new();
    for PlannedAction { action, why } in planned
        .iter()
        .filter(|planned| !planned.action.is_on_failover_path())
    {
        match action {
            // Idempotent and repeated in every plan of a deletion.
            Action::Release | Action::RetainPvcs { .. } => {}
            _ => info!(%action, %why, "acting"),
        }
        // Whatever was to be kept would be collected with the cluster.
        if *action == Action::Release && first.is_some() {
            break;
        }
        // It would write to whatever volume has its name.
        if matches!(action, Action::CreatePod { node } if unclaimed.contains(node)) {
            continue;
        }
        let failed = one(context, cluster, action).await.err();
        if let (Action::CreatePvc { node }, Some(_)) = (action, &failed) {
            unclaimed.insert(node);
        }
        if first.is_none() {
            first = failed;
        }
    }
    first.map_or(Ok(()), Err)
}

async fn one(
    context: &Context,
    cluster: &ValidatedCluster,
    action: &Action,
) -> Result<(), StepError> {
    match action {
        Action::CreatePvc { node } => create_claim(context, cluster, node).await?,
        Action::OwnPvc { node } => own_claim(context, cluster, node, true).await?,
        Action::RetainPvcs { nodes } => {
            for node in nodes {
                let kept = own_claim(context, cluster, node, false).await;
                // It takes its volumes along, and has taken our right to keep them.
                if kept.as_ref().is_err_and(ApiError::is_forbidden)
                    && finalizers::namespace_ends(context, &cluster.namespace).await
                {
                    break;
                }
                kept?;
            }
        }
        Action::CreatePod { node } => {
            pki::ensure(context, cluster, std::slice::from_ref(node)).await?;
            create_pod(context, cluster, node).await?;
        }
        Action::DeletePod { node, uid, force } => {
            delete_pod(context, cluster, node, uid, *force).await?;
        }
        Action::DeletePvc { node, uid } => delete_claim(context, cluster, node, uid).await?,
        Action::ExpandPvc { node, .. } => grow_claim(context, cluster, node).await?,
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

async fn create_claim(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
) -> Result<(), StepError> {
    let claim = volume_claim::volume_claim(cluster, node);
    create(context, cluster, node, &claim).await
}

async fn create_pod(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
) -> Result<(), StepError> {
    let mut pod = build_pod::pod(cluster, node, None::<NodeRole>);
    if let Some(volume) = volume_of(context, cluster, node) {
        let demand = match volume_demand(context, &volume).await {
            // Kubernetes knows it anyway, and only misjudges how evenly pods are spread.
            Err(error) if error.is_forbidden() => None,
            demand => demand?,
        };
        build_pod::pin_to_volume(&mut pod, &volume, demand);
    }
    create(context, cluster, node, &pod).await
}

/// The volume that a node already has.
fn volume_of(context: &Context, cluster: &ValidatedCluster, node: &str) -> Option<String> {
    let key = Key {
        namespace: cluster.namespace.clone(),
        name: cluster.name.clone(),
    };
    let claims = context.stores.claims(&key);
    let claim = claims.iter().find(|claim| claim.name_any() == node)?;
    claim.spec.as_ref()?.volume_name.clone()
}

/// Made, not applied: what is there already may be somebody else's, and would go with the cluster. The
/// caches show only what has the cluster's label, so whoever took a foreign pod for the node's would wait
/// for it for ever.
async fn create<K>(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    object: &K,
) -> Result<(), StepError>
where
    K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
        + serde::Serialize
        + serde::de::DeserializeOwned
        + Clone
        + std::fmt::Debug,
{
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = PostParams {
        field_manager: Some(MANAGER.into()),
        ..PostParams::default()
    };
    let what = format!("create {} {node}", K::kind(&()));
    match within(USUAL, what, api.create(&params, object)).await {
        Err(error) if error.is_conflict() => {}
        other => return Ok(other.map(|_| ())?),
    }
    let what = format!("read {} {node}", K::kind(&()));
    let there = within(USUAL, what, api.get_metadata_opt(node)).await?;
    // The cache is behind: it is there already, or just went.
    let ours = there.is_none_or(|it| it.labels().get(names::LABEL_CLUSTER) == Some(&cluster.name));
    ours.then_some(()).ok_or_else(|| StepError::NameTaken {
        kind: K::kind(&()).into_owned(),
        node: node.to_owned(),
        cluster: cluster.name.clone(),
    })
}

/// Lets a claim go with the cluster, or outlive it. Touches nothing else of it: a claim that was adopted
/// may differ from what the cluster asks for.
async fn own_claim(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    own: bool,
) -> Result<(), ApiError> {
    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(context.client.clone(), &cluster.namespace);
    let owners = own.then(|| vec![meta::owner(cluster)]);
    let patch = Patch::Merge(json!({"metadata": {"ownerReferences": owners}}));
    let params = PatchParams {
        field_manager: Some(MANAGER.into()),
        ..PatchParams::default()
    };
    let what = format!("{} claim {node}", if own { "own" } else { "retain" });
    match within(USUAL, what, claims.patch_metadata(node, &params, &patch)).await {
        Err(error) if error.is_not_found() => Ok(()),
        other => other.map(|_| ()),
    }
}

/// Asks for a larger volume. The storage class sees to the rest.
async fn grow_claim(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
) -> Result<(), ApiError> {
    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(context.client.clone(), &cluster.namespace);
    let patch = Patch::Merge(json!({"spec": {"resources": {"requests": {
        "storage": cluster.storage.size
    }}}}));
    let params = PatchParams {
        field_manager: Some(MANAGER.into()),
        ..PatchParams::default()
    };
    let call = claims.patch(node, &params, &patch);
    gone(within(USUAL, format!("grow claim {node}"), call).await)
}

async fn delete_pod(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    uid: &str,
    force: bool,
) -> Result<(), StepError> {
    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(context.client.clone(), &cluster.namespace);
    let what = format!("read claim {node}");
    let claim = within(USUAL, what, claims.get_metadata_opt(node)).await?;
    // With its pod a claim goes that is being deleted, and with that the volume.
    let ends = claim.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some());
    if ends && needed(context, cluster, node).await? == Some(true) {
        warn!(
            node,
            "the recorded view needs the volume after all: its pod stays"
        );
        return Ok(());
    }
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = DeleteParams {
        grace_period_seconds: force.then_some(0),
        preconditions: Some(exactly(uid)),
        ..DeleteParams::default()
    };
    let call = pods.delete(node, &params);
    Ok(gone(
        within(USUAL, format!("delete pod {node}"), call).await,
    )?)
}

/// Whether the view recorded *now* names a node among those that have everything: the plan may be old, because the API was
/// slow or because this operator leads no more, and the volume the only other complete one. None: there is no view.
async fn needed(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
) -> Result<Option<bool>, StepError> {
    let key = Key {
        namespace: cluster.namespace.clone(),
        name: cluster.name.clone(),
    };
    let recorded = view::read(context, &key, &mut Held::default(), USUAL).await?;
    Ok(match recorded {
        Recorded::View(view) => Some(view.needs(node)),
        Recorded::Unknown | Recorded::Absent => None,
    })
}

/// Deletes a claim, unless the view needs it.
async fn delete_claim(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    uid: &str,
) -> Result<(), StepError> {
    if needed(context, cluster, node).await? != Some(false) {
        warn!(
            node,
            "the recorded view needs the volume after all: its claim stays"
        );
        return Ok(());
    }
    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = DeleteParams {
        preconditions: Some(exactly(uid)),
        ..DeleteParams::default()
    };
    let call = claims.delete(node, &params);
    Ok(gone(
        within(USUAL, format!("delete claim {node}"), call).await,
    )?)
}

fn exactly(uid: &str) -> Preconditions {
    Preconditions {
        uid: Some(uid.to_owned()),
        resource_version: None,
    }
}

/// Deleting what is gone, or is another object by now, is done.
fn gone<T>(result: Result<T, ApiError>) -> Result<(), ApiError> {
    match result {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        other => other.map(|_| ()),
    }
}

async fn label_pod(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    role: &str,
) -> Result<(), ApiError> {
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.namespace);
    // A merge patch: unlike an applied one it never makes a pod that is gone.
    let label = Patch::Merge(json!({"metadata": {"labels": {names::LABEL_ROLE: role}}}));
    let params = PatchParams {
        field_manager: Some(MANAGER_ROLE.into()),
        ..PatchParams::default()
    };
    let call = pods.patch_metadata(node, &params, &label);
    gone(within(USUAL, format!("label pod {node}"), call).await)
}

/// What a volume demands of the host it is used on; nothing when any will do, or when it is gone: then its
/// claim says that it is lost.
pub async fn volume_demand(
    context: &Context,
    volume: &str,
) -> Result<Option<NodeSelector>, ApiError> {
    let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
    let what = format!("read PersistentVolume {volume}");
    let found = within(USUAL, what, volumes.get_opt(volume)).await?;
    Ok(found.and_then(|volume| volume.spec?.node_affinity?.required))
}

/// Whether the volumes of a storage class can grow; one that is gone makes none grow.
pub async fn expandable(context: &Context, class: &str) -> Result<bool, ApiError> {
    let classes: Api<StorageClass> = Api::all(context.client.clone());
    let what = format!("read StorageClass {class}");
    let found = within(USUAL, what, classes.get_opt(class)).await?;
    Ok(found.is_some_and(|class| class.allow_volume_expansion == Some(true)))
}
