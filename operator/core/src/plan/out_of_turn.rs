//! Pods that are replaced without waiting for their turn in a rolling change, which would never come: they do not work,
//! and another pod may. Never touches a volume.

use standby_core::{FOREIGN_VOLUME_MESSAGE, Micros};

use super::nodes::delete_pod;
use super::{Plan, rolling};
use crate::judge;
use crate::limits;
use crate::memory::Tracker;
use crate::observe::{
    HostFacts, LinkState, NodeFacts, NodeRole, Observation, Peer, PodFacts, Recorded,
};

/// A pod that does not come to work for long, and for which another one may: it was made from another specification than
/// the one in force, or its container ends again and again, or its disk is full, which a volume that is mounted anew may
/// help. The volume stays.
pub(super) fn replace(
    observation: &Observation,
    memory: &Tracker,
    (name, facts): (&str, &NodeFacts),
    now: Micros,
    plan: &mut Plan,
) {
    let Some(pod) = facts.active_pod() else {
        return;
    };
    let newer = "and there is a newer specification";
    let (since, why) = if let Some(since) = ends_since(facts) {
        (
            since,
            "its container has ended again and again for long".into(),
        )
    } else if let Some(since) = deaf_since(observation, name) {
        (
            since,
            format!("it has not heard the primary for long, {newer}"),
        )
    } else if let Some(since) = unheard_since(observation, memory, name) {
        (since, format!("nobody has heard it for long, {newer}"))
    } else if let Some(since) = full_since(observation, memory, name) {
        (
            since,
            "its disk is full, a standby is missing, and its pod is due".into(),
        )
    } else {
        return;
    };
    let (held, limit) = (now.since(since), Micros::from_millis(limits::POD_STUCK_MS));
    plan.look_when(held, limit);
    if held >= limit && !plan.deletes_pods() {
        plan.act(delete_pod(name, pod, false), why);
    }
}

/// Since when the container of a pod has ended again and again without a word between, if it has. Not that of a node whose
/// volume is of another cluster: it says so each time. Nor one whose claim is being deleted: the pod is all that keeps it.
fn ends_since(facts: &NodeFacts) -> Option<Micros> {
    let pod = facts.active_pod().filter(|_| facts.stays())?;
    let foreign = pod
        .container
        .termination_message
        .contains(FOREIGN_VOLUME_MESSAGE);
    let claim = facts.pvc.as_ref();
    let bound = claim.is_none_or(|claim| claim.bound_to_host.is_some() || !claim.topology_known);
    // Its pod keeps that host, and the volume on it, from being removed.
    let held = pod.cordoned && bound;
    let ends = pod.container.exited && !foreign && !held && facts.host == HostFacts::Ready;
    (ends && facts.live().is_none()).then(|| heard_at(facts, pod))
}

/// When a pod said something last, or else was seen first. While its host was away it could not speak, and has a moment to
/// start by itself afterwards.
fn heard_at(facts: &NodeFacts, pod: &PodFacts) -> Micros {
    let said = facts.report.as_ref();
    let said = said.filter(|report| report.pod_uid == pod.uid);
    let said = said.map_or(Micros(0), |report| report.at);
    said.max(pod.since).max(pod.host_ready_since)
}

/// Since when neither the operator nor the primary has heard a pod that runs and is due anyway. It acknowledges
/// nothing, and a newer one may come to work.
fn unheard_since(observation: &Observation, memory: &Tracker, name: &str) -> Option<Micros> {
    let (facts, pod) = rolling::due_pod(observation, name)?;
    if facts.live().is_some() || facts.host != HostFacts::Ready {
        return None;
    }
    let view = observation.view();
    let last_heard = match view.and_then(|view| observation.live(&view.primary)) {
        Some(primary) if primary.role != NodeRole::Primary => return None,
        Some(_) if judge::primary_hears(observation, name) => return None,
        // For so long at least writes have waited for it.
        Some(_) if view.is_some_and(|view| view.needs(name)) => {
            memory.synchronous_missing.since()?
        }
        Some(_) => memory
            .catching_up
            .get(name)
            .map_or(Micros(0), |(_, last)| *last),
        None if observation.recorded == Recorded::Absent && !observation.cluster.had_view => {
            Micros(0)
        }
        // It may be the primary, and lead for others.
        None => return None,
    };
    Some(last_heard.max(heard_at(facts, pod)))
}

/// Since when a node that speaks with the operator, and whose pod is due anyway, has heard nothing of the primary, which
/// leads without it: the way between them, or what they speak, does not work. A newer pod may do better.
fn deaf_since(observation: &Observation, name: &str) -> Option<Micros> {
    let (facts, pod) = rolling::due_pod(observation, name)?;
    let report = facts.live()?;
    let view = observation.view()?;
    let primary = observation.live(&view.primary)?;
    let filled = |peer: &Peer| peer.node.name == name && peer.connected && peer.in_snapshot;
    if primary.role != NodeRole::Primary
        || judge::primary_hears(observation, name)
        || primary.peers.iter().any(filled)
    {
        return None;
    }
    let link = report.link.filter(|link| link.state != LinkState::Up)?;
    let heard = Micros(report.at.0.saturating_sub(link.silent.0));
    Some(heard.max(pod.since))
}

/// Since when a standby has been missing beside a follower whose disk is full, and whose pod is due anyway. Its turn comes only in a
/// healthy cluster, and its file system may grow only when it is mounted anew.
fn full_since(observation: &Observation, memory: &Tracker, name: &str) -> Option<Micros> {
    let (facts, pod) = rolling::due_pod(observation, name)?;
    let report = facts.live()?;
    let full = report.disk_full && report.role == NodeRole::Follower;
    let lacks_standby = if observation.view()?.alone {
        &memory.in_epoch
    } else {
        &memory.synchronous_missing
    };
    let since = lacks_standby.since().filter(|_| full)?;
    Some(since.max(pod.since))
}
