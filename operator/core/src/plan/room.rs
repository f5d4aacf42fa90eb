//! A node above `spec.instances` leaves when the cluster is healthy. But the cluster may not get there while that node
//! takes the room which another waits for: then its pod goes first. Never its volume.

use standby_core::Micros;

use super::nodes::{delete_pod, in_view};
use super::{Phase, Plan, Situation, establish, volumes};
use crate::limits;
use crate::observe::{NodeFacts, Observation};

/// Deletes the pod of a node that is wanted no more, if a needed one has long found no host.
pub(super) fn make(
    observation: &Observation,
    situation: &Situation,
    (name, facts): (&str, &NodeFacts),
    now: Micros,
    plan: &mut Plan,
) {
    let pod = facts.staying_pod().filter(|pod| pod.host.is_some());
    let (Some(pod), Some((held, waiting))) = (pod, longest_unplaced(observation, now)) else {
        return;
    };
    if !is_dispensable(observation, situation, name, facts) {
        return;
    }
    let limit = Micros::from_millis(limits::POD_STUCK_MS);
    plan.look_when(held, limit);
    // The room of one may do. A pod on a dead host ends late, and makes none.
    let ends = |facts: &NodeFacts| facts.live().is_some() && facts.staying_pod().is_none();
    if held >= limit && !plan.deletes_pods() && !observation.nodes.values().any(ends) {
        let why = format!("it is above spec.instances, and {waiting} finds no host");
        plan.act(delete_pod(name, pod, false), why);
    }
}

/// For how long a node that is wanted, or needed, has waited for any host; not for the one that its volume is bound to.
fn longest_unplaced(observation: &Observation, now: Micros) -> Option<(Micros, &String)> {
    let nodes = observation.nodes.iter();
    nodes
        .filter(|(name, _)| observation.wanted(name) || in_view(observation, name))
        .filter(|(_, facts)| facts.host_away(now) == Micros(0))
        .filter_map(|(name, facts)| {
            let pod = facts.staying_pod().filter(|pod| pod.host.is_none())?;
            Some((now.since(pod.since), name))
        })
        .max()
}

/// Whether the cluster waits for a node, and this one is of no help.
fn is_dispensable(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
) -> bool {
    let waits = matches!(
        situation.phase,
        Phase::Establishing | Phase::ReplacingSynchronous | Phase::Alone | Phase::FailoverBlocked
    );
    let Some(view) = observation.view().filter(|_| waits) else {
        return false;
    };
    let stands_by = observation.live(&view.primary).is_some_and(|primary| {
        let targets = establish::targets(observation, situation, view, primary);
        targets.iter().any(|node| node.name == name)
    });
    // A deleted claim would go with the pod.
    let holds_volume = facts.volume_ends() && situation.keeps_volumes.is_some();
    !stands_by && !holds_volume && !volumes::may_be_needed(observation, situation, name)
}
