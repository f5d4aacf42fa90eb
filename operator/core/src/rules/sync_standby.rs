//! Which nodes could become the synchronous standby (V4), and when a working standby should be
//! replaced.

use std::cmp::Reverse;

use standby_core::{Micros, NodeId, View};

use super::rollout;
use super::switchover::is_caught_up;
use crate::health::connectivity::peer_alive;
use crate::health::disk;
use crate::health::eligibility::{Obstacle, could_lead};
use crate::health::standby::blocks_writes_for;
use crate::limits;
use crate::model::{Colocation, NodeReport, Observation};

/// The criteria for choosing a standby, most important first. Lower is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::struct_excessive_bools, reason = "a lexicographic sort key")]
struct Rank {
    surplus: bool,
    losing_volume: bool,
    disconnected: bool,
    bad_disk: bool,
    resyncing: bool,
    /// The node would soon have to leave the role again.
    due_for_replacement: bool,
    incomplete: bool,
    /// A standby on another host, and in another zone, survives more of the primary's failures.
    colocation: Colocation,
    /// If promoted, the node could not serve undo or history from before its holes.
    has_holes: bool,
    preference: (usize, usize),
    durable: Reverse<standby_core::Index>,
}

/// The nodes that could become the standby, best first. `primary` is `None` until the primary has
/// adopted `view`.
pub(crate) fn ranked_candidates(
    observation: &Observation,
    view: &View,
    primary: Option<&NodeReport>,
) -> Vec<NodeId> {
    let obstacles = [
        Obstacle::Refuses,
        Obstacle::ShuttingDown,
        Obstacle::NotMemberOf(&view.cluster_id),
    ];
    let mut ranked = Vec::new();
    for (name, facts) in &observation.nodes {
        let Some(report) = &facts.report else {
            continue;
        };
        let node = &report.node;
        let peer = primary.and_then(|primary| primary.peer(node));
        let connected = peer.is_some_and(|peer| peer_alive(observation, peer));
        let is_eligible = (facts.live().is_some() || connected)
            && *node != view.primary
            && facts.active_pod().is_some()
            && !observation.is_fenced(name)
            && could_lead(observation, report, &obstacles);
        if !is_eligible {
            continue;
        }
        let rank = Rank {
            surplus: !observation.wanted(name),
            losing_volume: facts.is_losing_volume(),
            disconnected: !connected,
            bad_disk: disk::is_full_or_hung(observation, name),
            resyncing: peer.is_some_and(|peer| peer.in_snapshot),
            due_for_replacement: rollout::is_due(observation, name),
            incomplete: !view.complete.contains(node),
            colocation: observation.colocation(&view.primary.name, name),
            has_holes: report.has_holes,
            preference: observation.preference_rank(name),
            durable: Reverse(peer.map_or(report.durable, |peer| peer.durable)),
        };
        ranked.push((rank, node.clone()));
    }
    ranked.sort();
    ranked.into_iter().map(|(_, node)| node).collect()
}

/// Whether the spec asks for a single copy, and the primary holds it on a volume that is not going
/// away.
pub(crate) fn primary_suffices(observation: &Observation, view: &View) -> bool {
    let name = &view.primary.name;
    observation.cluster.wanted == [name.as_str()] && observation.is_active(name)
}

/// Whether a caught-up node could replace the standby immediately.
pub(crate) fn has_replacement(
    observation: &Observation,
    view: &View,
    primary: &NodeReport,
) -> bool {
    ranked_candidates(observation, view, Some(primary))
        .iter()
        .any(|node| !view.synchronous.contains(node) && is_caught_up(observation, primary, node))
}

/// A working standby and the node that should replace it.
pub(crate) struct Swap {
    pub old: NodeId,
    pub new: NodeId,
}

/// A swap to a node that shares fewer failure domains with the primary, or that shares the same
/// ones and has no holes in its history. Also returns that advantage in words.
pub(crate) fn swap_for_better_standby(
    observation: &Observation,
    view: &View,
) -> Option<(Swap, String)> {
    let primary = &view.primary.name;
    let drawbacks = |node: &NodeId| {
        let name = &node.name;
        (
            observation.colocation(primary, name),
            observation.has_holes(name),
        )
    };
    let old = view.synchronous.iter().min_by_key(|node| drawbacks(node))?;
    if drawbacks(old) == Default::default() {
        return None;
    }
    let new = lasting_replacements(observation, view)
        .into_iter()
        .min_by_key(drawbacks)
        .filter(|new| drawbacks(new) < drawbacks(old))?;
    let advantage = if drawbacks(&new).0 < drawbacks(old).0 {
        format!("is better isolated from {primary}")
    } else {
        "has a fuller history".to_owned()
    };
    let old = old.clone();
    Some((Swap { old, new }, advantage))
}

/// A swap away from a standby whose disk is full, and which would reject writes if promoted.
pub(crate) fn swap_for_disk_space(observation: &Observation, view: &View) -> Option<Swap> {
    let is_full = |node: &&NodeId| {
        observation
            .live(node)
            .is_some_and(|report| report.disk_full)
    };
    let old = view.synchronous.iter().find(is_full)?.clone();
    let new = lasting_replacements(observation, view).into_iter().next()?;
    Some(Swap { old, new })
}

/// The nodes that could become the standby immediately and keep that role, best first.
fn lasting_replacements(observation: &Observation, view: &View) -> Vec<NodeId> {
    let Some(primary) = observation.live(&view.primary) else {
        return Vec::new();
    };
    let mut nodes = ranked_candidates(observation, view, Some(primary));
    nodes.retain(|node| {
        let name = &node.name;
        observation.wanted(name)
            && observation.is_active(name)
            && !rollout::is_due(observation, name)
            && !disk::is_full_or_hung(observation, name)
            && is_caught_up(observation, primary, node)
    });
    nodes
}

/// Describes a pending standby that is blocking writes, if there is one. The primary waits for a
/// pending standby until the epoch ends, so only a new view unblocks them.
pub(crate) fn failing_pending_standby(
    observation: &Observation,
    view: &View,
    primary: &NodeReport,
) -> Option<String> {
    let timeout = Micros::from_millis(limits::PENDING_STANDBY_STALL_MS);
    let mut pending = primary
        .peers
        .iter()
        .filter(|peer| peer.awaited && !view.synchronous.contains(&peer.node));
    pending.find_map(|peer| {
        let (primary_name, name) = (&primary.node.name, &peer.node.name);
        // A node that refuses, for example after a rollback (V11), will never be in sync.
        if let Some(report) = observation
            .live(&peer.node)
            .filter(|report| report.refuses())
        {
            return Some(format!(
                "{primary_name} is waiting for the pending standby {name}, which refuses: {}",
                report.refusal
            ));
        }
        let stalled =
            blocks_writes_for(primary, &peer.node).is_some_and(|waiting| waiting >= timeout);
        (stalled || !peer_alive(observation, peer)).then(|| {
            format!(
                "{primary_name} is waiting for the pending standby {name}, which does not keep up"
            )
        })
    })
}
