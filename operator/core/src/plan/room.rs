//! A node above `spec.instances` leaves when the cluster is healthy. But the cluster may not get there while that node
//! takes the room which another waits for. Only a person can tell whether room is what is lacking, and the node that
//! goes may be the one that writes need a moment later: so this is offered, and never done.

use standby_core::Micros;

use super::nodes::in_view;
use super::{Choice, Phase, Situation, establish, volumes};
use crate::limits;
use crate::observe::{NodeFacts, Observation};

/// The pods that could make room for a node that has long found no host; with none, that it needs some.
pub(super) fn choices(
    observation: &Observation,
    situation: &Situation,
    now: Micros,
) -> Vec<Choice> {
    let waits = matches!(
        situation.phase,
        Phase::Establishing | Phase::ReplacingSynchronous | Phase::Alone | Phase::FailoverBlocked
    );
    let Some(waiting) = unplaced(observation, now).filter(|_| waits) else {
        return Vec::new();
    };
    let choice = |node, cost: &str, command| Choice {
        action: Choice::MAKE_ROOM,
        node,
        cost: format!("{waiting} finds no host (kubectl describe pod {waiting} says why): {cost}"),
        loses_up_to: None,
        epoch: None,
        command,
    };
    let namespace = &observation.cluster.namespace;
    let mut choices = Vec::new();
    for (name, facts) in &observation.nodes {
        if is_dispensable(observation, situation, name, facts) {
            let cost = format!(
                "only if it is for want of room, {name} can go, which is above spec.instances; its volume stays \
                 until the cluster is healthy, and scaling up starts it again"
            );
            let command = format!("kubectl delete pod {name} -n {namespace}");
            choices.push(choice(Some(name.clone()), &cost, Some(command)));
        }
    }
    if choices.is_empty() {
        let cost = "add a host that fits it, or free one; loses nothing";
        choices.push(choice(None, cost, None));
    }
    choices
}

/// A node that is wanted, or needed, and has long waited for any host; not for the one that its volume is bound to.
fn unplaced(observation: &Observation, now: Micros) -> Option<&String> {
    let limit = Micros::from_millis(limits::POD_STUCK_MS);
    let waits = |facts: &NodeFacts| {
        let pod = facts.active_pod().filter(|pod| pod.host.is_none());
        pod.is_some_and(|pod| now.since(pod.since) >= limit) && facts.host_away(now) == Micros(0)
    };
    let mut nodes = observation.nodes.iter();
    let counts = |name: &str| observation.wanted(name) || in_view(observation, name);
    let (name, _) = nodes.find(|(name, facts)| waits(facts) && counts(name))?;
    Some(name)
}

/// Whether a node takes a host without being wanted or of help.
fn is_dispensable(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
) -> bool {
    let Some(view) = observation.view() else {
        return false;
    };
    let placed = facts.active_pod().is_some_and(|pod| pod.host.is_some());
    let stands_by = observation.live(&view.primary).is_some_and(|primary| {
        let targets = establish::targets(observation, situation, view, primary);
        targets.iter().any(|node| node.name == name)
    });
    // Only its pod tells that its volume must stay (V11), or keeps one whose claim is deleted.
    let knows_more = facts.report.as_ref().is_some_and(|it| it.refuses_view);
    let guards_volume = knows_more || facts.volume_ends();
    let needed = observation.wanted(name) || volumes::may_be_needed(observation, situation, name);
    placed && !needed && !stands_by && !guards_volume
}
