//! The outages that the operator cannot end by design. They are read from the simulated state, never from
//! what the operator believes.

use std::collections::BTreeSet;

use standby_api::reasons::Phase;
use standby_api::{Durability, FailoverMode};
use standby_operator_core::spec::last_healthy::Revision;

use crate::simulation::{Pod, Sim};

/// Why the cluster may take no writes until a fault ends or the administrator acts, if it may.
/// `proved` is the primary and its pod at the last write, unless the operator cannot know that pod's spec.
pub fn excuse(
    sim: &Sim,
    proved: Option<&(String, Pod)>,
    failed_specs: &BTreeSet<String>,
) -> Option<&'static str> {
    if sim.spec().hibernated {
        return Some("the user has asked the cluster to stop");
    }
    if sim.spec().failover_mode == FailoverMode::Manual
        && sim.phase() == Phase::AwaitingManualFailover
    {
        return Some("the user has reserved the failover");
    }
    if sim.operator.reconciler.spec().is_partial() {
        return Some("a new operator knows no valid spec, and only fails over");
    }
    if sim.refuses_policies && sim.spec().at(Revision::LastHealthy).relies_on_policy() {
        return Some("nothing may serve without its NetworkPolicy");
    }
    let mut names = sim.round().observation.cluster.wanted.clone();
    let surplus = sim.pods.iter().filter(|(_, pod)| !pod.never_promoted);
    names.extend(surplus.map(|(name, _)| name.clone()));
    if sim.view.is_none() {
        let retained = sim.pvcs.iter().filter(|(_, pvc)| !pvc.never_promoted);
        names.extend(retained.map(|(name, _)| name.clone()));
    }
    names.sort();
    names.dedup();
    let cluster = &sim.round().observation.cluster;
    let (usable, unusable): (Vec<_>, Vec<_>) = names.iter().partition(|name| {
        // Each replica group has specs of its own.
        let group = cluster.group_name_of(name);
        let proved = proved.filter(|(primary, _)| cluster.group_name_of(primary) == group);
        // A spec that has really failed on its first pod is tried again only on request.
        let desired = cluster.desired_for(name);
        let has_failed = desired.trial.is_rolled_back()
            && desired.trial.failed_node().is_none()
            && failed_specs.contains(&desired.built_from);
        let current = (!has_failed).then(|| sim.desired_pod(name));
        let specs = current.iter().chain(proved.map(|(_, pod)| pod));
        is_usable(sim, name, &specs.collect::<Vec<_>>())
    });
    let needed = match sim.spec().durability {
        Durability::Available => 1,
        Durability::Strict => 2,
    };
    if usable.len() < needed {
        return Some("too few nodes can run with space for writes, whichever spec they get");
    }
    let Some(view) = sim.recorded() else {
        return (!unusable.is_empty()).then_some("a first or recovered view waits for every node");
    };
    let is_usable = |name: &String| usable.contains(&name) && sim.volume(name).is_some();
    let mut complete = view.complete.iter();
    if !complete.any(|node| is_usable(&node.name) && sim.id(&node.name).as_ref() == Some(node)) {
        return Some("no node with every acknowledged write can run");
    }
    let primary = &view.primary.name;
    if sim.process(primary).is_some() && !is_usable(primary) {
        return Some("a primary that runs keeps its role, even if it is full or unreachable");
    }
    None
}

/// Whether the node can take part in writes, as it is or with a new pod of one of `specs`.
fn is_usable(sim: &Sim, name: &str, specs: &[&Pod]) -> bool {
    let is_lost = sim.pvcs.get(name).is_some_and(|pvc| pvc.lost);
    if is_lost || sim.partitioned.contains(name) {
        return false;
    }
    let pod = sim.pods.get(name);
    let running = pod.filter(|pod| pod.process.is_some() && pod.deleting_since.is_none());
    // A running pod stays on a cordoned host until it is evicted, unless the cluster can spare it.
    let stays = running.is_some_and(|pod| pod.host.iter().any(|host| !sim.accepts(host, pod)));
    let bytes = reachable_volume_bytes(sim, name);
    let has_space_in_place = |pod: &Pod| {
        let mounted = sim.expands_offline.then(|| sim.file_system_bytes(name));
        sim.has_space(name, pod, mounted.unwrap_or(bytes))
    };
    let works = |spec: &&Pod| sim.has_space(name, spec, bytes) && sim.could_start(name, spec);
    running.is_some_and(has_space_in_place) || (!stays && specs.iter().any(works))
}

/// The size that the node's volume has, or can get under the spec.
fn reachable_volume_bytes(sim: &Sim, name: &str) -> u64 {
    let storage = &sim.spec().storage;
    match sim.pvcs.get(name) {
        None => storage.size_bytes,
        Some(pvc) if !sim.allows_expansion => pvc.bytes,
        Some(pvc) => (pvc.bytes).max(storage.max_bytes.unwrap_or(storage.size_bytes)),
    }
}
