//! Pods and claims: what is missing, what must be replaced, and what is left alone and why. A claim
//! of a node that may hold the only copy of an acknowledged write is never deleted here.

use standby_core::{Micros, NodeId, View};

use super::lost_host::{lost_host, terminating};
use super::rolling::{self, RolloutStep};
use super::{Action, Later, Phase, Plan, Situation, establish, out_of_turn, volumes};
use crate::limits;
use crate::memory::Tracker;
use crate::observe::{NodeFacts, Observation, PodFacts, PvcFacts, role_in};

/// Why the primary's pod is the next to be replaced, once it is: its role is handed over first (V8).
/// Every pod that can be replaced without that goes before.
pub(super) fn primary_is_next(observation: &Observation, view: &View) -> Option<String> {
    match rolling::turn(observation) {
        RolloutStep::Demote {
            node,
            synchronous: false,
            why,
            ..
        } if node == view.primary.name => Some(why),
        _ => None,
    }
}

pub(super) fn plan(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    now: Micros,
    plan: &mut Plan,
) {
    match situation.phase {
        Phase::Deleting => return delete(observation, plan),
        Phase::Hibernating | Phase::Hibernated => {
            return hibernate(observation, situation, now, plan);
        }
        _ => {}
    }
    for name in &observation.cluster.wanted {
        let facts = observation.node(name).cloned().unwrap_or_default();
        keep(observation, situation, name, &facts, now, plan);
        out_of_turn::replace(observation, memory, (name, &facts), now, plan);
    }
    for (name, facts) in &observation.nodes {
        if !observation.wanted(name) {
            surplus(observation, memory, situation, (name, facts), now, plan);
        }
        label(observation, name, facts, plan);
    }
    roll(observation, memory, situation, now, plan);
    plan.min_available = rolling::must_stay(observation, situation, &plan.rollout);
}

/// Replaces the pod whose turn it is, one at a time.
fn roll(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    now: Micros,
    plan: &mut Plan,
) {
    plan.rollout = rolling::turn(observation);
    let busy = plan.deletes_pods();
    match plan.rollout.clone() {
        RolloutStep::Replace {
            node,
            uid,
            dead,
            why,
            ..
        } if !busy && may_replace(observation, situation.phase, dead) => {
            plan.act(
                Action::DeletePod {
                    node,
                    uid,
                    force: false,
                },
                why,
            );
        }
        RolloutStep::Waiting { left, on, why } => {
            plan.deferred.push(Later {
                what: format!("replace {left} pods, one at a time"),
                why: format!("waits: {why}"),
            });
            if let Some(on) = on {
                stuck(observation, memory, (&on, left, &why), now, plan);
            }
        }
        _ => {}
    }
}

/// Whether the state of the cluster lets a pod be replaced.
fn may_replace(observation: &Observation, phase: Phase, dead: bool) -> bool {
    match phase {
        Phase::Healthy => true,
        Phase::Alone => dead || observation.cluster.wanted.len() == 1,
        // Moments: whatever is decided now may be about something else.
        Phase::ViewUnknown
        | Phase::FirstView
        | Phase::Recovering
        | Phase::Adopting
        | Phase::FailingOver
        | Phase::SwitchingOver
        | Phase::Deleting
        | Phase::Hibernating
        | Phase::Hibernated => false,
        _ => dead,
    }
}

/// A new pod that does not come to work stops the rolling change: the others stay as they are, until
/// there is a newer specification for it.
fn stuck(
    observation: &Observation,
    memory: &Tracker,
    (on, left, why): (&str, usize, &str),
    now: Micros,
    plan: &mut Plan,
) {
    let pod = observation.node(on).and_then(NodeFacts::active_pod);
    let waits = memory.turn_waits.as_ref().filter(|(name, _)| name == on);
    let (Some(pod), Some((_, since)), true) = (pod, waits, memory.healthy.since().is_some()) else {
        return;
    };
    let (held, limit) = (now.since(*since), Micros::from_millis(limits::POD_STUCK_MS));
    plan.look_when(held, limit);
    if held < limit {
        return;
    }
    if rolling::may_give_up(observation, on) {
        let busy = plan.deletes_pods();
        if !busy {
            plan.act(
                delete_pod(on, pod, false),
                format!("{why}; there is a newer specification"),
            );
        }
    } else {
        let text = format!(
            "a rolling change has stopped: {why}; {left} more pods stay as they are until it works"
        );
        plan.tell("RolloutStopped", true, text);
    }
}

/// Ends every pod once the primary has stepped down, and makes none. Claims and view stay.
fn hibernate(observation: &Observation, situation: &Situation, now: Micros, plan: &mut Plan) {
    for (name, facts) in &observation.nodes {
        follow_policy(observation, name, facts, plan);
        let Some(pod) = &facts.pod else { continue };
        let ends = facts.volume_ends();
        if pod.deleting_since.is_some() {
            terminating(observation, situation, name, facts, now, plan);
        } else if ends && volumes::may_be_needed(observation, situation, name) {
            let text = format!(
                "{name} does not sleep: its volume claim is being deleted, and its pod is all that \
                 keeps a volume that may be needed"
            );
            plan.tell("VolumeEnding", true, text);
        } else if situation.end_pods {
            plan.act(delete_pod(name, pod, false), "spec.hibernated is true");
        }
    }
}

fn delete(observation: &Observation, plan: &mut Plan) {
    if observation.cluster.retain_volumes {
        let nodes: Vec<String> = observation
            .nodes
            .iter()
            .filter(|(_, facts)| facts.pvc.is_some())
            .map(|(name, _)| name.clone())
            .collect();
        if !nodes.is_empty() {
            plan.act(
                Action::RetainPvcs { nodes },
                "storage.deletionPolicy is Retain",
            );
        }
    }
    plan.act(Action::Release, "the cluster is being deleted");
}

/// Whether the recorded view names this pod: then its volume may hold what no other has. So it may
/// while nothing is known to be recorded.
pub(super) fn in_view(observation: &Observation, name: &str) -> bool {
    observation.view().is_none_or(|view| view.needs(name))
}

/// A node above `spec.instances`: asked while a view is missing, then let go of.
fn surplus(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    (name, facts): (&str, &NodeFacts),
    now: Micros,
    plan: &mut Plan,
) {
    if facts.active_pod().is_none() {
        terminating(observation, situation, name, facts, now, plan);
    }
    match situation.phase {
        // Those that are wanted may wait for the room that it takes.
        Phase::AwaitingNodes if situation.unused.contains(name) => {
            if let Some(pod) = facts.active_pod() {
                let why = "it is above spec.instances, and its volume never had a view";
                plan.act(delete_pod(name, pod, false), why);
            }
        }
        // Its volume may have adopted the highest epoch (V10): it runs until it has been asked.
        Phase::AwaitingNodes | Phase::RecoveryBlocked => {
            if facts.pvc.is_some() {
                keep(observation, situation, name, facts, now, plan);
                renew(observation, memory, (name, facts), now, plan);
            } else if let Some(pod) = facts.active_pod().filter(|pod| pod.host.is_none()) {
                let why = "it is above spec.instances, and has neither a volume nor a host";
                plan.act(delete_pod(name, pod, false), why);
            }
        }
        // What is recorded is not what the nodes live by: nobody knows what is needed.
        Phase::ViewUnknown | Phase::FirstView | Phase::Recovering => {}
        Phase::Hibernating | Phase::Hibernated => remove(observation, situation, name, facts, plan),
        _ if in_view(observation, name) => {
            start_needed(name, facts, plan);
            if let Some(claim) = facts.pvc.as_ref().filter(|_| !facts.volume_ends()) {
                volumes::grow(observation, name, claim, plan);
            }
            renew(observation, memory, (name, facts), now, plan);
        }
        _ => remove(observation, situation, name, facts, plan),
    }
}

/// A node above `spec.instances` that is kept takes no part in rolling changes. But a pod in which nothing comes to run
/// is made anew from the specification in force.
fn renew(
    observation: &Observation,
    memory: &Tracker,
    (name, facts): (&str, &NodeFacts),
    now: Micros,
    plan: &mut Plan,
) {
    match (rolling::dead_and_due(observation, name), &facts.pod) {
        (Some(why), Some(pod)) if !plan.deletes_pods() => {
            plan.act(delete_pod(name, pod, false), why);
        }
        _ => out_of_turn::replace(observation, memory, (name, facts), now, plan),
    }
}

/// A node above `spec.instances` that the view names as complete: others may have lost what it has, so
/// it runs until the view no longer needs it.
fn start_needed(name: &str, facts: &NodeFacts, plan: &mut Plan) {
    let usable = facts
        .pvc
        .as_ref()
        .is_some_and(|claim| !claim.deleting && !claim.lost);
    if let Some(pod) = facts.active_pod().filter(|pod| pod.finished && usable) {
        let why = "it has ended and will not run again";
        plan.act(delete_pod(name, pod, false), why);
    } else if usable && facts.pod.is_none() {
        plan.act(
            Action::CreatePod {
                node: name.to_owned(),
            },
            "it is above spec.instances, but the view names it as complete",
        );
    }
}

fn keep(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
    now: Micros,
    plan: &mut Plan,
) {
    let node = name.to_owned();
    let Some(claim) = &facts.pvc else {
        plan.act(
            Action::CreatePvc { node: node.clone() },
            "the node has no claim",
        );
        if facts.pod.is_none() {
            plan.act(Action::CreatePod { node }, "the node has no pod");
        }
        return;
    };
    if claim.deleting || claim.lost {
        return volumes::volume_ends(observation, situation, name, (facts, claim), now, plan);
    }
    follow_policy(observation, name, facts, plan);
    volumes::grow(observation, name, claim, plan);
    let Some(pod) = &facts.pod else {
        plan.act(Action::CreatePod { node }, "the node has no pod");
        return;
    };
    if pod.deleting_since.is_some() {
        return terminating(observation, situation, name, facts, now, plan);
    }
    if pod.finished {
        plan.act(
            delete_pod(name, pod, false),
            "it has ended and will not run again",
        );
        return;
    }
    if volumes::is_another(pod, claim) {
        let why = "it finds no host, and was made for another volume, or before it had one";
        plan.act(delete_pod(name, pod, false), why);
        return;
    }
    volumes::refused_volume(observation, situation, name, facts, now, plan);
    volumes::not_begun(name, facts, now, plan);
    lost_host(observation, situation, name, facts, now, plan);
}

/// A node above `spec.instances` goes when no view needs it; its volume only when the nodes live by
/// what is recorded: an object restored from a backup may name others than those that have everything.
fn remove(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
    plan: &mut Plan,
) {
    // It knows of committed entries that the primary lacks (V11): nobody else may have them. That is told.
    let knows_more = facts.live().is_some_and(|report| report.refuses_view);
    if in_view(observation, name) || knows_more || situation.keeps_volumes.is_some() {
        return;
    }
    // It may be the best copy there is once those that have everything are gone.
    let mut complete = observation
        .view()
        .into_iter()
        .flat_map(|view| &view.complete);
    let stays = |node: &NodeId| observation.node(&node.name).is_some_and(NodeFacts::stays);
    if !complete.any(stays) {
        return;
    }
    // Who acknowledges alone may need it yet.
    let enough = observation
        .view()
        .is_some_and(|view| establish::is_enough(observation, view));
    let settled = situation.phase == Phase::Healthy || (situation.phase == Phase::Alone && enough);
    if let (true, Some(pod)) = (settled, facts.active_pod()) {
        plan.act(delete_pod(name, pod, false), "it is above spec.instances");
    }
    let delete = settled && !observation.cluster.retain_volumes && facts.pod.is_none();
    let claim = facts.pvc.as_ref().filter(|claim| !claim.deleting);
    if let (true, Some(claim)) = (delete, claim) {
        let why = "it is above spec.instances, and storage.deletionPolicy is Delete";
        plan.act(delete_claim(name, claim), why);
    }
}

fn label(observation: &Observation, name: &str, facts: &NodeFacts, plan: &mut Plan) {
    let (Some(view), Some(pod)) = (observation.view(), facts.active_pod()) else {
        return;
    };
    let role = role_in(Some(view), name).as_str();
    if pod.role_label.as_deref() != Some(role) {
        let why = format!("that is its role in epoch {}", view.epoch);
        plan.act(
            Action::LabelPod {
                node: name.to_owned(),
                role,
            },
            why,
        );
    }
}

/// Has the claim go with the cluster, or stay, as `storage.deletionPolicy` says now.
fn follow_policy(observation: &Observation, name: &str, facts: &NodeFacts, plan: &mut Plan) {
    let claim = facts.pvc.as_ref().filter(|claim| !claim.deleting);
    if let Some(claim) = claim.filter(|claim| claim.owned == observation.cluster.retain_volumes) {
        plan.act(
            own(name, !claim.owned),
            "storage.deletionPolicy has changed",
        );
    }
}

fn own(name: &str, own: bool) -> Action {
    let node = name.to_owned();
    if own {
        Action::OwnPvc { node }
    } else {
        Action::RetainPvcs { nodes: vec![node] }
    }
}

pub(super) fn delete_pod(name: &str, pod: &PodFacts, force: bool) -> Action {
    Action::DeletePod {
        node: name.to_owned(),
        uid: pod.uid.clone(),
        force,
    }
}

pub(super) fn delete_claim(name: &str, claim: &PvcFacts) -> Action {
    Action::DeletePvc {
        node: name.to_owned(),
        uid: claim.uid.clone(),
    }
}
