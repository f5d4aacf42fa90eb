//! Pods whose host does not answer: when another process may be started on their volume, and when that is given up with
//! the host. What can be asked of the volume itself is in [`super::spare`].

use standby_core::Micros;

use super::nodes::{delete_claim, delete_pod, in_view};
use super::{Phase, Plan, Situation, spare, volumes};
use crate::judge;
use crate::limits;
use crate::observe::{HostFacts, NodeFacts, Observation, PodFacts, PvcFacts};

/// Whether the primary has stepped down or ended, and this is another node: then nobody acknowledges for anybody.
fn leads_no_more(observation: &Observation, situation: &Situation, name: &str) -> bool {
    observation.view().is_some_and(|view| {
        let primary = observation.node(&view.primary.name);
        let ended = primary.is_none_or(|facts| facts.pod.is_none());
        view.primary.name != name && (ended || situation.stepped_down.is_some())
    })
}

/// Whether nothing can go wrong when another process is started on the volume of a pod whose host does not answer. Its
/// own may still run there. While nobody else leads it may be who does; and a synchronous standby acknowledges, and grants
/// the read lease (V5), whoever asks it: that ends when another has taken its place, or its host is known to be gone.
fn is_harmless(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
) -> bool {
    if matches!(facts.host, HostFacts::Gone(_)) || situation.unused.contains(name) {
        return true;
    }
    let Some(view) = observation.view() else {
        return false;
    };
    // It may be heard and work, whatever became of its host's object.
    if view.primary.name == name || judge::primary_hears(observation, name) {
        return false;
    }
    let synchronous = view.synchronous.iter().any(|node| node.name == name);
    !in_view(observation, name) || (situation.phase.is_led() && !synchronous)
}

fn tell_of_lost_host(name: &str, plan: &mut Plan) {
    let text = format!(
        "{name} waits: its host does not answer, and its process may go on there; if the host is dead, delete its \
         Node object"
    );
    plan.tell("WaitsForHost", true, text);
}

/// A process that hangs in its disk cannot be ended, and nothing else will use its volume meanwhile.
fn tell_of_endless_end(name: &str, pod: &PodFacts, lasts: Micros, plan: &mut Plan) {
    let limit = Micros::from_millis(limits::POD_STUCK_MS);
    plan.look_when(lasts, limit);
    if let Some(host) = pod.host.as_ref().filter(|_| lasts >= limit) {
        let text = format!(
            "{name} has been ending for long although its host is ready: its process may hang in its disk; \
             restart host {host}"
        );
        plan.tell("PodDoesNotEnd", true, text);
    }
}

/// A pod that is being deleted, if it is: its host confirms that it has ended, unless the host is away.
pub(super) fn terminating(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
    now: Micros,
    plan: &mut Plan,
) {
    let Some(pod) = &facts.pod else { return };
    let Some(since) = pod.deleting_since else {
        return;
    };
    if facts.host_away(now) == Micros(0) {
        return tell_of_endless_end(name, pod, now.since(since), plan);
    }
    if volumes::is_holder(observation, situation, name) {
        let text =
            format!("{name}: its pod is all that keeps a deleted claim, which may be needed");
        return plan.tell("VolumeEnding", true, text);
    }
    let limit = Micros::from_millis(limits::POD_TERMINATING_MAX_MS);
    if now.since(since) < limit {
        return plan.look_when(now.since(since), limit);
    }
    let asleep = matches!(situation.phase, Phase::Hibernating | Phase::Hibernated);
    let ended = asleep && leads_no_more(observation, situation, name);
    if !ended && !is_harmless(observation, situation, name, facts) {
        return tell_of_lost_host(name, plan);
    }
    let why = "it is being deleted and its host does not answer; by V2 and V3 its process \
               can acknowledge nothing once it is replaced";
    plan.act(delete_pod(name, pod, true), why);
}

/// A pod whose host has been gone for `failover.replaceAfterMs`.
pub(super) fn lost_host(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
    now: Micros,
    plan: &mut Plan,
) {
    // A pod that tolerates everything may be put on a host that is away already. One without a host waits for its volume's.
    let placed = facts.pod.as_ref().filter(|pod| pod.host.is_some());
    let made = placed.map_or(Micros(0), |pod| pod.since);
    let away = facts.host_away(now).min(now.since(made));
    // A node that still answers is not gone, whatever its host's object says.
    if away == Micros(0) || facts.live().is_some() {
        return;
    }
    if away < observation.cluster.replace_after {
        plan.look_when(away, observation.cluster.replace_after);
        return;
    }
    let Some(pod) = &facts.pod else { return };
    // The only host that is left for the volume may be another than the pod's.
    let claim = facts.pvc.as_ref();
    let claim = claim.filter(|claim| claim.volume_host != HostFacts::Ready);
    let host = claim.and_then(|claim| claim.bound_to_host.as_ref());
    let (Some(claim), Some(host)) = (claim, host) else {
        if !is_harmless(observation, situation, name, facts) {
            return tell_of_lost_host(name, plan);
        }
        let why = "its host has been away, and its volume can be used elsewhere";
        plan.act(delete_pod(name, pod, true), why);
        return;
    };
    let because = if !claim.topology_known {
        "if it can be used on no other, which is being looked up".to_owned()
    } else if facts.host_gone() {
        match spare::may_go(observation, situation, name, now, plan) {
            Ok(()) => return begin_anew(situation, name, (pod, claim), host, plan),
            Err(_) if situation.unused.contains(name) => {
                format!("which is gone; no view has named it yet: delete the claim {name}")
            }
            Err(why) => format!("which is gone; it is kept, since {why}"),
        }
    } else {
        "which is not ready, and may come back".to_owned()
    };
    let text = format!("{name} waits: its volume is on host {host}, {because}");
    plan.tell("WaitsForHost", true, text);
}

/// Gives up a volume that went with its host: the node gets an empty one elsewhere, and is filled.
fn begin_anew(
    situation: &Situation,
    name: &str,
    (pod, claim): (&PodFacts, &PvcFacts),
    host: &str,
    plan: &mut Plan,
) {
    let who = match situation.phase {
        Phase::Healthy => "others have",
        _ => "the primary has",
    };
    let why = format!("its volume was on host {host}, which is gone; {who} everything");
    plan.act(delete_claim(name, claim), why.clone());
    plan.act(delete_pod(name, pod, true), why);
}
