//! From Kubernetes' objects and the streams to an observation. Reads caches only, and never decides.

mod hosts;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::core::DeserializeGuard;
use kube::{Resource, ResourceExt};
use serde_json::Value;
use standby_api::{StandbyView, names};
use standby_core::{ClusterId, Micros};
use standby_operator_core::build::{meta, pod::CONTAINER};
use standby_operator_core::observe::{Container, HostFacts, NodeFacts, PodFacts, PvcFacts};
use standby_operator_core::validate::bytes;

use crate::context::{Context, Key};
use crate::k8s::cache::host_ready;

pub use hosts::{cordoned, note_room};
pub use volumes::Volumes;

/// The label of a host that names its zone.
const LABEL_ZONE: &str = "topology.kubernetes.io/zone";
/// The annotation of a claim that names the host its volume was put on.
const ANNOTATION_SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The most of Kubernetes' own words about a pod that is taken over, in characters.
const WORDS_MAX: usize = 300;

/// When something was first seen: Kubernetes' own times are on other clocks.
#[derive(Debug, Default)]
pub struct FirstSeen(BTreeMap<String, Micros>);

impl FirstSeen {
    fn since(&mut self, what: String, now: Micros) -> Micros {
        *self.0.entry(what).or_insert(now)
    }

    fn over(&mut self, what: &str) {
        self.0.remove(what);
    }

    /// Since when something has held without a break; none when it does not hold.
    fn held_since(&mut self, what: String, holds: bool, now: Micros) -> Option<Micros> {
        if !holds {
            self.over(&what);
        }
        holds.then(|| self.since(what, now))
    }

    /// Forgets pods that are no more.
    fn keep_pods(&mut self, uids: &BTreeSet<&str>) {
        self.0.retain(|what, _| {
            let about_pods = ["pod/", "deleting/", "ready/", "unprepared/"];
            let uid = about_pods.iter().find_map(|kind| what.strip_prefix(kind));
            uid.is_none_or(|uid| uids.contains(uid))
        });
    }
}

/// The identity that a cluster has already: the recorded one, or else the one on volumes that an earlier
/// cluster of this name left behind (V10). None: it is new.
#[must_use]
pub fn adopted_id(context: &Context, key: &Key, uid: &str) -> Option<ClusterId> {
    let view = context.stores.view(key);
    identity(view.as_deref(), &context.stores.claims(key), &key.name, uid)
}

fn identity(
    view: Option<&DeserializeGuard<StandbyView>>,
    claims: &[Arc<PersistentVolumeClaim>],
    cluster: &str,
    uid: &str,
) -> Option<ClusterId> {
    // What goes with an earlier resource is not left behind.
    let ours = |owner: Option<&str>| owner.is_none_or(|owner| owner == uid);
    let recorded = view
        .filter(|view| ours(owner(*view)))
        .and_then(|view| view.0.as_ref().ok());
    if let Some(view) = recorded {
        return Some(ClusterId(view.spec.cluster_id.clone()));
    }
    let mut ids: Vec<String> = claims
        .iter()
        .filter(|claim| meta::serial_of(cluster, &claim.name_any()).is_some())
        .filter(|claim| ours(owner(&***claim)))
        .filter_map(|claim| {
            claim
                .annotations()
                .get(names::ANNOTATION_CLUSTER_ID)
                .cloned()
        })
        .collect();
    ids.sort();
    ids.dedup();
    // Volumes of two clusters: neither identity is taken; the nodes of the other one say so.
    if ids.len() == 1 {
        ids.pop().map(ClusterId)
    } else {
        None
    }
}

/// The highest serial number of a pod or claim there is; zero when there is none.
#[must_use]
pub fn highest_serial(context: &Context, key: &Key) -> u32 {
    let claims = context.stores.claims(key);
    let pods = context.stores.pods(key);
    let names = claims.iter().map(|claim| claim.name_any());
    names
        .chain(pods.iter().map(|pod| pod.name_any()))
        .filter_map(|name| meta::serial_of(&key.name, &name))
        .max()
        .unwrap_or_default()
}

/// Every node there is or should be, without streams.
pub fn nodes(
    context: &Context,
    key: &Key,
    uid: &str,
    volumes: &Volumes,
    seen: &mut FirstSeen,
    now: Micros,
) -> BTreeMap<String, NodeFacts> {
    let mut nodes: BTreeMap<String, NodeFacts> = BTreeMap::new();
    for claim in context.stores.claims(key) {
        let name = claim.name_any();
        if meta::serial_of(&key.name, &name).is_some() {
            let mut facts = claim_facts(&claim, uid, volumes);
            let home = facts.bound_to_host.as_deref();
            let object = home.and_then(|home| context.stores.host_called(home));
            facts.volume_host = host_facts(home, object.as_deref(), seen, now);
            let made_for = claim.annotations().get(names::ANNOTATION_CLUSTER_ID);
            let node = nodes.entry(name).or_default();
            node.pvc_created_for_cluster = made_for.is_some_and(|id| id == uid);
            node.pvc = Some(facts);
        }
    }
    for object in context.stores.pods(key) {
        let name = object.name_any();
        if meta::serial_of(&key.name, &name).is_none() {
            continue;
        }
        let spec = object.spec.as_ref();
        let on = spec.and_then(|spec| spec.node_name.clone());
        let host = on.as_ref().and_then(|on| context.stores.host(on));
        let tolerations = spec.and_then(|spec| spec.tolerations.as_deref());
        let cordons = |host: &Node| hosts::cordons(host, tolerations.unwrap_or_default());
        let facts = nodes.entry(name).or_default();
        facts.host = host_facts(on.as_deref(), host.as_deref(), seen, now);
        let mut pod = pod_facts(&object, seen, now);
        pod.sandbox_pending_since = unprepared_since(&object, facts.host, seen, now);
        pod.host_ready_since = ready_since(&pod, facts.host, seen, now);
        // It would stay when the cluster is deleted: it belonged to a resource that was deleted without it.
        pod.built_from = pod.built_from.filter(|_| owner(&*object).is_some());
        pod.cordoned = host.as_deref().is_some_and(cordons);
        pod.zone = host.and_then(|host| host.labels().get(LABEL_ZONE).cloned());
        facts.pod = Some(pod);
    }
    let pods = nodes.values().filter_map(|facts| facts.pod.as_ref());
    let uids: BTreeSet<&str> = pods.map(|pod| pod.uid.as_str()).collect();
    seen.keep_pods(&uids);
    nodes
}

/// The cluster's resource that an object goes with, by its identity.
fn owner<K: Resource>(object: &K) -> Option<&str> {
    object
        .owner_references()
        .iter()
        .find(|owner| owner.kind == "StandbyCluster")
        .map(|owner| owner.uid.as_str())
}

fn claim_facts(claim: &PersistentVolumeClaim, uid: &str, volumes: &Volumes) -> PvcFacts {
    let volume = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_name.as_ref());
    let selected = claim.annotations().get(ANNOTATION_SELECTED_NODE);
    let owner = owner(claim);
    PvcFacts {
        uid: claim.uid().unwrap_or_default(),
        // Kubernetes is about to collect what belonged to an earlier resource of this name.
        deleting: claim.metadata.deletion_timestamp.is_some()
            || owner.is_some_and(|owner| owner != uid),
        owned: owner == Some(uid),
        volume: volume.cloned(),
        topology_known: volume.is_none_or(|volume| volumes.know(volume)),
        bound_to_host: volumes.only_host(volume, selected),
        volume_host: HostFacts::Unknown,
        schedulable_elsewhere: false,
        lost: claim
            .status
            .as_ref()
            .is_some_and(|status| status.phase.as_deref() == Some("Lost")),
        requested_bytes: requested_bytes(claim).unwrap_or_default(),
        expandable: class_of(claim)
            .map_or(Some(false), |class| volumes.expandable.get(class).copied()),
        resize_pending_since: since(claim, "FileSystemResizePending"),
    }
}

/// The storage class of a claim; none when its volume was made by hand.
#[must_use]
pub fn class_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    let class = claim.spec.as_ref()?.storage_class_name.as_deref()?;
    (!class.is_empty()).then_some(class)
}

fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    let resources = claim.spec.as_ref()?.resources.as_ref()?;
    bytes(resources.requests.as_ref()?.get("storage")?)
}

/// Since when a condition of a claim has held.
fn since(claim: &PersistentVolumeClaim, kind: &str) -> Option<Timestamp> {
    let conditions = claim.status.as_ref()?.conditions.as_ref()?;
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
    let (away, gone) = (format!("away/{name}"), format!("gone/{name}"));
    match host {
        None => {
            seen.over(&away);
            HostFacts::Gone(seen.since(gone, now))
        }
        Some(host) if !host_ready(host) => {
            seen.over(&gone);
            HostFacts::NotReady(seen.since(away, now))
        }
        Some(_) => {
            seen.over(&away);
            seen.over(&gone);
            HostFacts::Ready
        }
    }
}

fn pod_facts(pod: &Pod, seen: &mut FirstSeen, now: Micros) -> PodFacts {
    let uid = pod.uid().unwrap_or_default();
    let status = pod.status.as_ref();
    let phase = status
        .and_then(|status| status.phase.as_deref())
        .unwrap_or("");
    let ready = status
        .and_then(|status| status.conditions.as_ref())
        .is_some_and(|all| all.iter().any(|c| c.type_ == "Ready" && c.status == "True"));
    let deleting = pod.metadata.deletion_timestamp.is_some();
    PodFacts {
        ip: status
            .and_then(|status| status.pod_ip.clone())
            .filter(|ip| !ip.is_empty()),
        host: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        zone: None,
        finished: matches!(phase, "Failed" | "Succeeded"),
        container: container(pod),
        deleting_since: deleting.then(|| seen.since(format!("deleting/{uid}"), now)),
        sandbox_pending_since: None,
        host_ready_since: Micros(0),
        ready,
        role_label: pod.labels().get(names::LABEL_ROLE).cloned(),
        built_from: pod.annotations().get(names::ANNOTATION_BUILT_FROM).cloned(),
        cordoned: false,
        since: seen.since(format!("pod/{uid}"), now),
        created_at: pod.metadata.creation_timestamp.as_ref().map(|time| time.0),
        waiting_reason: waits(pod),
        pinned_volume: pod.annotations().get(names::ANNOTATION_VOLUME).cloned(),
        uid,
    }
}

/// Why a pod does not run yet, in Kubernetes' words: it finds no host, or its container waits for
/// something that does not come by itself.
fn waits(pod: &Pod) -> String {
    let Some(status) = &pod.status else {
        return String::new();
    };
    let unplaced = status
        .conditions
        .iter()
        .flatten()
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    let waiting = status
        .container_statuses
        .iter()
        .flatten()
        .find(|container| container.name == CONTAINER)
        .and_then(|container| container.state.as_ref()?.waiting.as_ref());
    let (reason, message) = match (unplaced, waiting) {
        (Some(condition), _) => (condition.reason.as_deref(), condition.message.as_deref()),
        (None, Some(waiting)) if waiting.reason.as_deref() != Some("ContainerCreating") => {
            (waiting.reason.as_deref(), waiting.message.as_deref())
        }
        _ => return String::new(),
    };
    let parts: Vec<&str> = [reason, message].into_iter().flatten().collect();
    parts.join(": ").chars().take(WORDS_MAX).collect()
}

fn ready_since(pod: &PodFacts, host: HostFacts, seen: &mut FirstSeen, now: Micros) -> Micros {
    let what = format!("ready/{}", pod.uid);
    let since = seen.held_since(what, host == HostFacts::Ready, now);
    since.unwrap_or(Micros(0))
}

/// Since when a ready host has not mounted the volumes of a pod, or not made its network.
fn unprepared_since(
    pod: &Pod,
    host: HostFacts,
    seen: &mut FirstSeen,
    now: Micros,
) -> Option<Micros> {
    let what = format!("unprepared/{}", pod.uid().unwrap_or_default());
    let conditions = pod
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    let says = conditions.any(|c| c.type_ == "PodReadyToStartContainers" && c.status == "False");
    seen.held_since(what, host == HostFacts::Ready && says, now)
}

/// What a node said last: Kubernetes keeps the end of its log when it ends by an error.
fn last_words(log: &str) -> String {
    let line = log.trim_end().lines().next_back().unwrap_or_default();
    let read: Option<Value> = serde_json::from_str(line).ok();
    let said = read.as_ref().and_then(|line| line["message"].as_str());
    said.unwrap_or(line).chars().take(WORDS_MAX).collect()
}

fn container(pod: &Pod) -> Container {
    let Some(status) = pod
        .status
        .as_ref()
        .and_then(|status| status.container_statuses.as_ref())
        .and_then(|all| all.iter().find(|status| status.name == CONTAINER))
    else {
        return Container::default();
    };
    let mut facts = Container::default();
    let both = [status.state.as_ref(), status.last_state.as_ref()];
    let ended: BTreeSet<String> = both
        .iter()
        .filter_map(|state| state.as_ref()?.terminated.as_ref()?.container_id.clone())
        .collect();
    facts.terminated = ended;
    if let Some(state) = &status.state {
        if state.running.is_some() {
            facts.running.clone_from(&status.container_id);
        }
        let last = status
            .last_state
            .as_ref()
            .and_then(|last| last.terminated.as_ref());
        // Between two runs the kubelet shows `waiting`, and the ended one as the last.
        let waits = state.waiting.is_some().then_some(last).flatten();
        if let Some(end) = state.terminated.as_ref().or(waits) {
            facts.exited = true;
            let reason = end.reason.as_deref().unwrap_or("ended");
            facts.exit_reason = format!("{reason}, exit code {}", end.exit_code);
            facts.termination_message = last_words(end.message.as_deref().unwrap_or_default());
        }
    }
    facts
}
