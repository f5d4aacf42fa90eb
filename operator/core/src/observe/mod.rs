//! Derives the planner's facts from the Kubernetes objects of a cluster.

mod backup;
pub mod host;
mod hosts;
mod name_owner;
mod orphans;
pub mod pod;
mod relay;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::{Resource, ResourceExt};
use serde_json::Value;
use standby_api::{StandbyView, names};
use standby_core::{ClusterId, Micros};

use crate::model::{Container, HeldByFinalizers, HostFacts, NodeFacts, PodFacts, PvcFacts};
use crate::observe::host::{cordons, host_ready, is_expiring, is_in_cloud, skips_drain, zone};
use crate::observe::pod::{condition, container_status, has_finished, why_waiting};
use crate::resources::meta::{self, is_node_name};
use crate::resources::pod::CONTAINER;
use crate::spec::validate::bytes;

pub use backup::task_pods;
pub use hosts::{mark_movable, record_eligible_hosts};
pub use name_owner::name_conflict;
pub use orphans::{Orphan, orphans};
pub use relay::{RelayObjects, relays, starved_relays};
pub use volumes::Volumes;

/// The PVC annotation that names the host for which the volume was provisioned.
const ANNOTATION_SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Kubernetes' own finalizer, which holds a PVC only while a pod uses it.
const FINALIZER_PVC_PROTECTION: &str = "kubernetes.io/pvc-protection";

/// Maximum length of a pod message copied from Kubernetes, in characters.
const MESSAGE_CHARS_MAX: usize = 300;

/// Finds hosts, of which there may be thousands.
pub trait Hosts {
    /// The host with this name.
    fn host(&self, name: &str) -> Option<Arc<Node>>;

    /// The host with this name or hostname label, since volumes may refer to either.
    fn host_by_name_or_label(&self, name: &str) -> Option<Arc<Node>>;
}

/// The objects that are labeled with the name of one cluster.
pub struct Objects<'a> {
    /// The name of the `StandbyCluster`.
    pub name: &'a str,
    /// Its UID.
    pub uid: &'a str,
    /// The pods, including those that archive, verify and restore.
    pub pods: Vec<Arc<Pod>>,
    /// The PVCs.
    pub pvcs: Vec<Arc<PersistentVolumeClaim>>,
    /// The hosts of the whole Kubernetes.
    pub hosts: &'a dyn Hosts,
}

/// When each condition was first observed on the local clock. Kubernetes timestamps come from other
/// clocks.
#[derive(Clone, Debug, Default)]
pub struct FirstSeen(BTreeMap<String, Micros>);

impl FirstSeen {
    fn since(&mut self, what: String, now: Micros) -> Micros {
        *self.0.entry(what).or_insert(now)
    }

    /// Since when a condition has held continuously, or `None` if it does not hold.
    fn held_since(&mut self, what: String, holds: bool, now: Micros) -> Option<Micros> {
        if !holds {
            self.0.remove(&what);
        }
        holds.then(|| self.since(what, now))
    }

    /// Drops the entries of deleted pods and PVCs.
    fn retain_objects(&mut self, uids: &BTreeSet<&str>) {
        self.0.retain(|what, _| {
            let per_object = [
                "pod/",
                "deleting/",
                "ready/",
                "unready/",
                "sandbox/",
                "held/",
                "expiring/",
            ];
            let uid = per_object.iter().find_map(|kind| what.strip_prefix(kind));
            uid.is_none_or(|uid| uids.contains(uid))
        });
    }
}

/// The cluster's existing ID: that of the recorded view, or else that of the PVCs retained from an
/// earlier cluster with this name (V10). `None` for a new cluster.
#[must_use]
pub fn adopted_id(
    view: Option<&StandbyView>,
    pvcs: &[Arc<PersistentVolumeClaim>],
    cluster: &str,
    uid: &str,
) -> Option<ClusterId> {
    // Objects owned by an earlier resource are about to be garbage-collected, so they do not count.
    let ours = |owner: Option<&str>| owner.is_none_or(|owner| owner == uid);
    if let Some(view) = view.filter(|view| ours(owner(*view))) {
        return Some(ClusterId(view.spec.cluster_id.clone()));
    }
    let mut ids: Vec<String> = pvcs
        .iter()
        // An empty cluster must not take the ID of the history that a `Never` group retains.
        .filter(|pvc| is_candidate_pvc(cluster, pvc))
        .filter(|pvc| ours(owner(&***pvc)))
        // An ID that is adopted without its data could not restore its own archive.
        .filter(|pvc| pvc.metadata.deletion_timestamp.is_none() || owner(&***pvc) == Some(uid))
        .filter_map(|pvc| pvc.annotations().get(names::ANNOTATION_CLUSTER_ID).cloned())
        .collect();
    ids.sort();
    ids.dedup();
    // If the PVCs belong to different clusters, adopt neither ID. Nodes with a foreign volume
    // report the mismatch.
    if ids.len() == 1 {
        ids.pop().map(ClusterId)
    } else {
        None
    }
}

fn annotation(pvc: &PersistentVolumeClaim, key: &str) -> Option<String> {
    pvc.annotations().get(key).cloned()
}

fn is_candidate_pvc(cluster: &str, pvc: &PersistentVolumeClaim) -> bool {
    let name = pvc.name_any();
    meta::serial_of(cluster, &name).is_some()
        || (is_node_name(cluster, &name) && !meta::is_never_promoted(pvc.labels()))
}

/// The highest serial number among the cluster's own pods and PVCs, or zero if there are none.
#[must_use]
pub fn highest_serial(objects: &Objects<'_>) -> u32 {
    let Objects { pods, pvcs, .. } = objects;
    let names = pvcs.iter().map(|pvc| pvc.name_any());
    names
        .chain(pods.iter().map(|pod| pod.name_any()))
        .filter_map(|name| meta::serial_of(objects.name, &name))
        .max()
        .unwrap_or_default()
}

/// The facts about every node that has a pod or a PVC, without stream state.
pub fn nodes(
    objects: &Objects<'_>,
    volumes: &Volumes,
    seen: &mut FirstSeen,
    now: Micros,
) -> BTreeMap<String, NodeFacts> {
    let Objects { uid, hosts, .. } = *objects;
    let mut nodes: BTreeMap<String, NodeFacts> = BTreeMap::new();
    for pvc in &objects.pvcs {
        let name = pvc.name_any();
        if is_node_name(objects.name, &name) {
            let mut facts = pvc_facts(pvc, uid, volumes);
            let volume_host = facts.bound_to_host.as_deref();
            let object =
                volume_host.and_then(|volume_host| hosts.host_by_name_or_label(volume_host));
            facts.volume_host = host_facts(volume_host, object.as_deref(), seen, now);
            facts.on_cloud_host = object.as_deref().is_some_and(is_in_cloud);
            let expires = object.as_deref().is_some_and(is_expiring);
            facts.host_expiring_since =
                seen.held_since(format!("expiring/{}", facts.uid), expires, now);
            let cluster_id = pvc.annotations().get(names::ANNOTATION_CLUSTER_ID);
            let node = nodes.entry(name).or_default();
            facts.volume_host_cordoned = object.as_deref().is_some_and(|host| cordons(host, &[]));
            node.pvc_created_for_cluster = cluster_id.is_some_and(|id| id == uid);
            node.never_promoted = meta::is_never_promoted(pvc.labels());
            node.held = held_by_finalizers("PVC", &**pvc, seen, now);
            node.pvc = Some(facts);
        }
    }
    for object in &objects.pods {
        let name = object.name_any();
        if !is_node_name(objects.name, &name) {
            continue;
        }
        let spec = object.spec.as_ref();
        let on = spec.and_then(|spec| spec.node_name.clone());
        let host = on.as_ref().and_then(|on| hosts.host(on));
        let tolerations = spec.and_then(|spec| spec.tolerations.as_deref());
        let tolerations = tolerations.unwrap_or_default();
        let is_cordoned = |host: &Node| cordons(host, tolerations);
        let facts = nodes.entry(name).or_default();
        facts.host = host_facts(on.as_deref(), host.as_deref(), seen, now);
        let mut pod = pod_facts(object, seen, now);
        pod.sandbox_pending_since = sandbox_pending_since(object, facts.host, seen, now);
        pod.host_ready_since = ready_since(&pod, facts.host, seen, now);
        pod.unready_since = seen.held_since(format!("unready/{}", pod.uid), !pod.ready, now);
        pod.cordoned = host.as_deref().is_some_and(is_cordoned);
        pod.skipped_by_drain = host
            .as_deref()
            .is_some_and(|host| skips_drain(host, tolerations));
        pod.is_left_over = owner(&**object).is_some_and(|owner| owner != uid);
        pod.zone = host.as_deref().and_then(zone);
        facts.never_promoted = meta::is_never_promoted(object.labels());
        // This replaces what holds the PVC, which cannot go away before its pod in any case.
        facts.held = held_by_finalizers("pod", &**object, seen, now);
        facts.pod = Some(pod);
    }
    let pods = nodes
        .values()
        .filter_map(|facts| Some(facts.pod.as_ref()?.uid.as_str()));
    let pvcs = nodes
        .values()
        .filter_map(|facts| Some(facts.pvc.as_ref()?.uid.as_str()));
    seen.retain_objects(&pods.chain(pvcs).collect());
    nodes
}

/// The image of the node's container. The cache drops the containers from a pod's spec, and copies
/// this image into the container's status.
fn node_image(pod: &Pod) -> Option<String> {
    let node = container_status(pod, CONTAINER)?;
    Some(node.image.clone()).filter(|image| !image.is_empty())
}

/// The finalizers of other controllers on a pod or PVC that is being deleted, if it has any.
fn held_by_finalizers(
    kind: &'static str,
    object: &impl Resource,
    seen: &mut FirstSeen,
    now: Micros,
) -> Option<HeldByFinalizers> {
    object.meta().deletion_timestamp.as_ref()?;
    let all = object.finalizers().iter().map(String::as_str);
    let foreign: Vec<&str> = all
        .filter(|name| *name != FINALIZER_PVC_PROTECTION)
        .collect();
    let what = format!("held/{}", object.uid().unwrap_or_default());
    Some(HeldByFinalizers {
        kind,
        since: seen.held_since(what, !foreign.is_empty(), now)?,
        finalizers: foreign.join(", ").chars().take(MESSAGE_CHARS_MAX).collect(),
    })
}

/// The UID of the `StandbyCluster` that owns an object.
fn owner<K: Resource>(object: &K) -> Option<&str> {
    object
        .owner_references()
        .iter()
        .find(|owner| owner.kind == "StandbyCluster")
        .map(|owner| owner.uid.as_str())
}

fn pvc_facts(pvc: &PersistentVolumeClaim, uid: &str, volumes: &Volumes) -> PvcFacts {
    let volume = pvc.spec.as_ref().and_then(|spec| spec.volume_name.as_ref());
    let selected = pvc.annotations().get(ANNOTATION_SELECTED_NODE);
    let owner = owner(pvc);
    PvcFacts {
        uid: pvc.uid().unwrap_or_default(),
        // A PVC owned by an earlier resource with this name is about to be garbage-collected.
        deleting: pvc.metadata.deletion_timestamp.is_some()
            || owner.is_some_and(|owner| owner != uid),
        owned: owner == Some(uid),
        cluster_id: annotation(pvc, names::ANNOTATION_CLUSTER_ID).map(ClusterId),
        record: (pvc.annotations().get(names::ANNOTATION_ORIGIN))
            .and_then(|text| serde_json::from_str(text).ok()),
        bootstrap: annotation(pvc, names::ANNOTATION_BOOTSTRAP),
        volume: volume.cloned(),
        topology_known: volume.is_none_or(|volume| volumes.is_known(volume)),
        bound_to_host: volumes.only_host(volume, selected),
        hosts_at_creation: hosts::hosts_at_creation(pvc),
        created_at: pvc.creation_timestamp().map(|time| time.0),
        lost: pvc
            .status
            .as_ref()
            .is_some_and(|status| status.phase.as_deref() == Some("Lost")),
        requested_bytes: requested_bytes(pvc).unwrap_or_default(),
        capacity_bytes: capacity_bytes(pvc).unwrap_or_default(),
        class: class_of(pvc).map(str::to_owned),
        created_for_class: annotation(pvc, names::ANNOTATION_STORAGE_CLASS)
            .filter(|class| !class.is_empty()),
        class_unrecorded: !pvc
            .annotations()
            .contains_key(names::ANNOTATION_STORAGE_CLASS),
        expandable: class_of(pvc).map_or(Some(false), |class| {
            Some(*volumes.expandable.get(class)? == Some(true))
        }),
        resize_pending_since: since(pvc, "FileSystemResizePending"),
        ..PvcFacts::default()
    }
}

/// A PVC's storage class, or `None` for a manually provisioned volume.
#[must_use]
pub fn class_of(pvc: &PersistentVolumeClaim) -> Option<&str> {
    let class = pvc.spec.as_ref()?.storage_class_name.as_deref()?;
    (!class.is_empty()).then_some(class)
}

fn requested_bytes(pvc: &PersistentVolumeClaim) -> Option<u64> {
    let resources = pvc.spec.as_ref()?.resources.as_ref()?;
    bytes(resources.requests.as_ref()?.get("storage")?)
}

fn capacity_bytes(pvc: &PersistentVolumeClaim) -> Option<u64> {
    bytes(pvc.status.as_ref()?.capacity.as_ref()?.get("storage")?)
}

/// Since when a PVC condition has been true.
fn since(pvc: &PersistentVolumeClaim, kind: &str) -> Option<Timestamp> {
    let conditions = pvc.status.as_ref()?.conditions.as_ref()?;
    let holds = conditions
        .iter()
        .find(|condition| condition.type_ == kind && condition.status == "True")?;
    holds.last_transition_time.as_ref().map(|time| time.0)
}

fn host_facts(
    name: Option<&str>,
    host: Option<&Node>,
    seen: &mut FirstSeen,
    now: Micros,
) -> HostFacts {
    let Some(name) = name else {
        return HostFacts::Unknown;
    };
    let is_down = host.is_some_and(|host| !host_ready(host));
    let not_ready = seen.held_since(format!("away/{name}"), is_down, now);
    let gone = seen.held_since(format!("gone/{name}"), host.is_none(), now);
    match (gone, not_ready) {
        (Some(since), _) => HostFacts::Gone(since),
        (None, Some(since)) => HostFacts::NotReady(since),
        (None, None) => HostFacts::Ready,
    }
}

fn pod_facts(pod: &Pod, seen: &mut FirstSeen, now: Micros) -> PodFacts {
    let uid = pod.uid().unwrap_or_default();
    let status = pod.status.as_ref();
    let deleting = pod.metadata.deletion_timestamp.is_some();
    PodFacts {
        ip: status
            .and_then(|status| status.pod_ip.clone())
            .filter(|ip| !ip.is_empty()),
        // The first entry repeats `podIP`.
        secondary_ip: status.and_then(|status| Some(status.pod_ips.as_ref()?.get(1)?.ip.clone())),
        host: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        finished: has_finished(pod),
        container: container(pod),
        deleting_since: deleting.then(|| seen.since(format!("deleting/{uid}"), now)),
        ready: condition(pod, "Ready", "True").is_some(),
        role_label: pod.labels().get(names::LABEL_ROLE).cloned(),
        built_from: pod.annotations().get(names::ANNOTATION_BUILT_FROM).cloned(),
        needs_no_credentials: (pod.annotations()).contains_key(names::ANNOTATION_NO_CREDENTIALS),
        image: node_image(pod),
        since: seen.since(format!("pod/{uid}"), now),
        created_at: pod.metadata.creation_timestamp.as_ref().map(|time| time.0),
        hosts_at_creation: hosts::hosts_at_creation(pod),
        waiting_reason: waiting_reason(pod),
        pinned_volume: pod.annotations().get(names::ANNOTATION_VOLUME).cloned(),
        adopted: owner(pod).is_none() || pod.annotations().contains_key(names::ANNOTATION_ADOPTED),
        uid,
        ..PodFacts::default()
    }
}

/// Kubernetes' explanation of why a pod is not running: it is unschedulable, or its container is
/// waiting for a reason other than normal creation.
fn waiting_reason(pod: &Pod) -> String {
    let parts = why_waiting(pod, CONTAINER).unwrap_or_default();
    if parts.first() == Some(&"ContainerCreating") {
        return String::new();
    }
    parts.join(": ").chars().take(MESSAGE_CHARS_MAX).collect()
}

fn ready_since(pod: &PodFacts, host: HostFacts, seen: &mut FirstSeen, now: Micros) -> Micros {
    let what = format!("ready/{}", pod.uid);
    let since = seen.held_since(what, host == HostFacts::Ready, now);
    since.unwrap_or(Micros(0))
}

/// Since when a ready host has failed to mount the pod's volumes or set up its network.
fn sandbox_pending_since(
    pod: &Pod,
    host: HostFacts,
    seen: &mut FirstSeen,
    now: Micros,
) -> Option<Micros> {
    let what = format!("sandbox/{}", pod.uid().unwrap_or_default());
    let reported = condition(pod, "PodReadyToStartContainers", "False").is_some();
    seen.held_since(what, host == HostFacts::Ready && reported, now)
}

/// The last log message of a node. Kubernetes keeps the log tail of a container that exits with an
/// error.
fn termination_message(log: &str) -> String {
    // A usage error is followed by hints, and comes before any log line.
    let usage_error = log
        .lines()
        .next()
        .filter(|line| line.starts_with("error: "));
    let line = usage_error
        .or(log.trim_end().lines().next_back())
        .unwrap_or_default();
    let read: Option<Value> = serde_json::from_str(line).ok();
    let field = |name| read.as_ref().and_then(|line| line[name].as_str());
    let parts = [
        field("message").or(Some(line)),
        field("what"),
        field("error"),
    ];
    parts
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(": ")
        .chars()
        .take(MESSAGE_CHARS_MAX)
        .collect()
}

fn container(pod: &Pod) -> Container {
    let Some(status) = container_status(pod, CONTAINER) else {
        return Container::default();
    };
    let state = status.state.as_ref();
    let is_running = state.is_some_and(|state| state.running.is_some());
    let is_waiting = state.is_some_and(|state| state.waiting.is_some());
    let end = state.and_then(|state| state.terminated.as_ref());
    let last_state = status.last_state.as_ref();
    let last_end = last_state.and_then(|state| state.terminated.as_ref());
    let ends = end.into_iter().chain(last_end);
    let mut facts = Container {
        running: status.container_id.clone().filter(|_| is_running),
        terminated: ends.filter_map(|end| end.container_id.clone()).collect(),
        ..Container::default()
    };
    // Between restarts the state is `waiting`, and the exit is in the last state.
    if let Some(end) = end.or(last_end.filter(|_| is_waiting)) {
        facts.exited = true;
        let reason = end.reason.as_deref().unwrap_or("terminated");
        facts.exit_reason = format!("{reason}, exit code {}", end.exit_code);
        facts.termination_message = termination_message(end.message.as_deref().unwrap_or_default());
    }
    facts
}
