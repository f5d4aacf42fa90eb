//! Whom the primary waits for: making a node synchronous (V4), going alone (V7), ending a promise.

use std::collections::BTreeSet;

use standby_core::{Micros, NodeId, View};

use super::steps::record;
use super::{Phase, Plan, Precondition, Situation, handover, rolling};
use crate::judge;
use crate::limits;
use crate::memory::Tracker;
use crate::observe::{NodeFacts, NodeReport, Observation};

/// Records the best complete node as synchronous, or the primary as alone where that is wanted.
/// Whether it did.
pub(super) fn establish(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    view: &View,
    now: Micros,
    plan: &mut Plan,
) -> bool {
    let Some(primary) = observation.live(&view.primary) else {
        return false;
    };
    let targets = targets(observation, situation, view, primary);
    let complete = targets.iter().find(|node| {
        primary
            .peer(node)
            .is_some_and(|p| p.complete && p.connected)
    });
    if let Some(node) = complete {
        let next = view.with_synchronous(BTreeSet::from([node.clone()]));
        let why = format!(
            "{} reports that {} has everything",
            primary.node.name, node.name
        );
        plan.tell(
            "Synchronous",
            false,
            format!("{} is the synchronous standby: {why}", node.name),
        );
        record(plan, next, Precondition::View(view.clone()), &why);
        return true;
    }
    let single = observation.cluster.wanted.len() == 1;
    let by_wish = is_enough(observation, view) && targets.is_empty();
    let lonely = situation.missing_synchronous || by_wish;
    if view.alone || !lonely || !observation.cluster.may_go_alone {
        return false;
    }
    // It could acknowledge nothing, and the node that is away could no longer take over from it.
    if judge::disk_hangs(observation, primary) {
        return false;
    }
    let held = memory.synchronous_missing.held(now);
    let limit = Micros::from_millis(limits::ALONE_AFTER_MS);
    if held < limit && !targets.is_empty() {
        plan.look_when(held, limit);
        return false;
    }
    let why = format!(
        "durability is Available, and {} ({})",
        if targets.is_empty() {
            "nobody else is left"
        } else {
            "nobody else has everything yet"
        },
        situation.why
    );
    plan.tell(
        "Alone",
        !single,
        format!("{} acknowledges alone: {why}", view.primary.name),
    );
    record(
        plan,
        view.go_alone(),
        Precondition::View(view.clone()),
        &why,
    );
    true
}

/// Whether one copy is all that is asked for, and this primary has it on a volume that stays.
pub(super) fn is_enough(observation: &Observation, view: &View) -> bool {
    let stays = observation.node(&view.primary.name);
    observation.cluster.wanted == [view.primary.name.clone()] && stays.is_some_and(NodeFacts::stays)
}

/// Records the same nodes anew, which ends every promise of the epoch. Whether it did.
pub(super) fn renew(
    observation: &Observation,
    situation: &Situation,
    view: &View,
    plan: &mut Plan,
) -> bool {
    let Some(primary) = observation.live(&view.primary) else {
        return false;
    };
    let next = if view.alone {
        view.go_alone()
    } else {
        let ready = view
            .synchronous
            .iter()
            .all(|node| primary.peer(node).is_some_and(|peer| peer.complete));
        if !ready {
            return false;
        }
        view.with_synchronous(view.synchronous.clone())
    };
    plan.tell("PromiseEnded", true, situation.why.clone());
    record(plan, next, Precondition::View(view.clone()), &situation.why);
    true
}

/// Whom the primary shall wait for.
pub(super) fn awaited(
    observation: &Observation,
    situation: &Situation,
    view: &View,
) -> BTreeSet<NodeId> {
    match situation.phase {
        Phase::Establishing
        | Phase::ReplacingSynchronous
        | Phase::Alone
        | Phase::PreparingSwitchover => {
            let Some(primary) = observation.live(&view.primary) else {
                return BTreeSet::new();
            };
            // Where writes may go again as soon as a synchronous node is back, only a node that keeps up is waited
            // for: the promise ends with the epoch only, and to end that takes the API server (V9). A node gets
            // what is committed without being waited for.
            let near = |node: &NodeId| {
                !view.can_acknowledge() || handover::keeps_up(observation, primary, node)
            };
            targets(observation, situation, view, primary)
                .into_iter()
                .filter(near)
                .take(limits::AWAIT_NODES_MAX)
                .collect()
        }
        // The promotion is recorded and the new primary has not answered yet: it learns at once whom
        // to wait for, which saves a round trip in a failover.
        Phase::Adopting if !view.can_acknowledge() => targets_by_report(observation, view, None)
            .into_iter()
            .take(limits::AWAIT_NODES_MAX)
            .collect(),
        _ => BTreeSet::new(),
    }
}

/// The nodes that could become synchronous, the best first.
pub(super) fn targets(
    observation: &Observation,
    situation: &Situation,
    view: &View,
    primary: &NodeReport,
) -> Vec<NodeId> {
    if let Some(target) = &situation.prepare {
        return vec![target.clone()];
    }
    // While writes go, a node is waited for only if it can keep up; while they wait, anybody helps.
    let hurry = situation.missing_synchronous;
    let enough = is_enough(observation, view);
    let mut targets: Vec<NodeId> = targets_by_report(observation, view, Some(primary))
        .into_iter()
        .filter(|node| !situation.replace.iter().any(|(old, _)| old == node))
        .filter(|node| hurry || handover::keeps_up(observation, primary, node))
        // A node that is about to go is better than writes that wait for ever.
        .filter(|node| observation.wanted(&node.name) || (!enough && (hurry || view.alone)))
        .filter(|node| hurry || observation.node(&node.name).is_some_and(NodeFacts::stays))
        .collect();
    // Whoever has to give the role up again soon gets it only if nobody else can: two of them would pass it back and forth.
    let goes = |node: &NodeId| rolling::ought_to_go(observation, &node.name);
    if !hurry && !targets.iter().all(goes) {
        targets.retain(|node| !goes(node));
    }
    targets
}

/// Whether somebody whom the primary hears could take a synchronous node's place at once.
pub(super) fn stands_by(observation: &Observation, view: &View, primary: &NodeReport) -> bool {
    targets_by_report(observation, view, Some(primary))
        .iter()
        .any(|node| {
            !view.synchronous.contains(node) && handover::keeps_up(observation, primary, node)
        })
}

fn targets_by_report(
    observation: &Observation,
    view: &View,
    primary: Option<&NodeReport>,
) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for (name, facts) in &observation.nodes {
        let Some(report) = &facts.report else {
            continue;
        };
        let node = &report.node;
        let peer = primary.and_then(|primary| primary.peer(node));
        let heard =
            facts.live().is_some() || peer.is_some_and(|peer| judge::peer_alive(observation, peer));
        let fit = heard
            && *node != view.primary
            && facts.active_pod().is_some()
            && !observation.cluster.requests.fences(name)
            && report.refusal.is_empty()
            && !report.wants_switchover
            && report.cluster_id == view.cluster_id;
        if !fit {
            continue;
        }
        let connected = peer.is_some_and(|peer| judge::peer_alive(observation, peer));
        let snapshot = peer.is_some_and(|peer| peer.in_snapshot);
        let near = observation.nearness(&view.primary.name, name);
        let durable = peer.map_or(report.durable, |peer| peer.durable);
        let rank = (
            !observation.wanted(name),
            !facts.stays(),
            !connected,
            judge::has_bad_disk(observation, name),
            snapshot,
            // Whoever has to give the role up again soon comes later.
            rolling::ought_to_go(observation, name),
            !view.complete.contains(node),
            // A standby on another host, and in another zone, survives what the primary does not.
            near,
            observation.place(name),
            std::cmp::Reverse(durable),
        );
        nodes.push((rank, node.clone()));
    }
    nodes.sort();
    nodes.into_iter().map(|(_, node)| node).collect()
}

/// A synchronous node, and one that could take its place at once and is farther from the primary: it survives more of what
/// the primary does not.
pub(super) fn farther(observation: &Observation, view: &View) -> Option<(NodeId, NodeId)> {
    let near = |node: &NodeId| observation.nearness(&view.primary.name, &node.name);
    let now = view.synchronous.iter().min_by_key(|node| near(node))?;
    if near(now) == (false, false) {
        return None;
    }
    let best = stand_ins(observation, view).into_iter().min_by_key(near)?;
    (near(&best) < near(now)).then(|| (now.clone(), best))
}

/// A synchronous node that would refuse writes if it were promoted, and one with room that could take its place at once.
pub(super) fn roomier(observation: &Observation, view: &View) -> Option<(NodeId, NodeId)> {
    let is_full = |node: &&NodeId| {
        observation
            .live(node)
            .is_some_and(|report| report.disk_full)
    };
    let full = view.synchronous.iter().find(is_full)?;
    let best = stand_ins(observation, view).into_iter().next()?;
    Some((full.clone(), best))
}

/// The nodes that could be synchronous at once and stay so, the best first.
fn stand_ins(observation: &Observation, view: &View) -> Vec<NodeId> {
    let Some(primary) = observation.live(&view.primary) else {
        return Vec::new();
    };
    targets_by_report(observation, view, Some(primary))
        .into_iter()
        .filter(|node| observation.wanted(&node.name))
        .filter(|node| observation.node(&node.name).is_some_and(NodeFacts::stays))
        .filter(|node| !rolling::ought_to_go(observation, &node.name))
        .filter(|node| !judge::has_bad_disk(observation, &node.name))
        .filter(|node| handover::keeps_up(observation, primary, node))
        .collect()
}
