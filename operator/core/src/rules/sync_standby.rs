//! Which nodes could become the synchronous standby (V4), and when a working standby should be
//! replaced.

use std::cmp::Reverse;

use standby_core::{Micros, NodeId, View};

use super::context::Context;
use super::rollout;
use crate::health::connectivity::peer_alive;
use crate::health::degraded::{is_damaged, is_slow};
use crate::health::eligibility::{Obstacle, could_lead};
use crate::health::standby::blocks_writes_for;
use crate::health::{black_hole, disk};
use crate::limits;
use crate::model::{GroupName, NodeReport, Observation, RoleCount, join_names};

/// The criteria for choosing a standby, most important first. Lower is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::struct_excessive_bools, reason = "a lexicographic sort key")]
struct Rank {
    surplus: bool,
    losing_volume: bool,
    disconnected: bool,
    bad_disk: bool,
    /// The number of its links with an MTU black hole.
    broken_links: usize,
    resyncing: bool,
    damaged: bool,
    /// The node would soon have to leave the role again.
    due_for_replacement: bool,
    incomplete: bool,
    overlap: Overlap,
    slow: bool,
    /// If promoted, the node could not serve undo or history from before its holes.
    has_holes: bool,
    preference: (usize, usize),
    durable: Reverse<standby_core::Index>,
    /// It follows `durable`, so that it never makes writes wait for a node to catch up.
    crowding: (GroupName, Option<RoleCount>),
}

/// With how many other copies a node shares its host, and its zone. Lower survives more failures.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Overlap {
    pub hosts: usize,
    pub zones: usize,
}

impl Overlap {
    pub(super) fn of<'a>(
        observation: &Observation,
        node: &NodeId,
        copies: impl IntoIterator<Item = &'a NodeId>,
    ) -> Self {
        let mut overlap = Self::default();
        for copy in copies {
            let shared = observation.colocation(&copy.name, &node.name);
            overlap.hosts += usize::from(shared.same_host);
            overlap.zones += usize::from(shared.same_zone);
        }
        overlap
    }

    /// The overlap of `node` if it held the role of the standby `old`.
    pub(super) fn in_place_of(
        observation: &Observation,
        view: &View,
        old: &NodeId,
        node: &NodeId,
    ) -> Self {
        Self::of(
            observation,
            node,
            view.complete.iter().filter(|copy| *copy != old),
        )
    }
}

/// Whether a follower is close enough to the primary to be waited for without stalling writes.
pub(crate) fn is_caught_up(observation: &Observation, primary: &NodeReport, node: &NodeId) -> bool {
    if observation
        .live(node)
        .is_some_and(|report| disk::is_hung(observation, report))
    {
        return false;
    }
    primary
        .peer(node)
        .is_some_and(|peer| peer_alive(observation, peer) && primary.excessive_lag(peer).is_none())
}

/// The nodes that could become the standby, best first. `primary` is `None` until the primary has
/// adopted `view`.
pub(crate) fn ranked_candidates(
    observation: &Observation,
    view: &View,
    primary: Option<&NodeReport>,
) -> Vec<NodeId> {
    ranked_to_join(observation, view, primary, &[])
}

/// Like [`ranked_candidates`], for a place next to `standbys`.
pub(crate) fn ranked_to_join(
    observation: &Observation,
    view: &View,
    primary: Option<&NodeReport>,
    standbys: &[NodeId],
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
            && !standbys.contains(node)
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
            bad_disk: disk::cannot_take_writes(observation, name),
            broken_links: black_hole::broken_links(observation, name),
            resyncing: peer.is_some_and(|peer| peer.in_snapshot),
            damaged: report.is_damaged(),
            due_for_replacement: rollout::is_due(observation, name),
            incomplete: !view.complete.contains(node),
            overlap: Overlap::of(observation, node, standbys.iter().chain([&view.primary])),
            slow: is_slow(observation, node),
            has_holes: report.has_holes,
            preference: observation.preference_rank(name),
            durable: Reverse(peer.map_or(report.durable, |peer| peer.durable)),
            crowding: observation.cluster.standby_crowding(name),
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

/// Whether writes could resume at once without the standby `old`, on a caught-up replica or on the
/// other standby.
pub(crate) fn has_replacement(
    observation: &Observation,
    view: &View,
    primary: &NodeReport,
    old: &NodeId,
) -> bool {
    ranked_candidates(observation, view, Some(primary))
        .iter()
        .any(|node| node != old && is_caught_up(observation, primary, node))
}

/// Whether the spec has a node without a role that could become a standby, now or later.
pub(crate) fn has_spare(observation: &Observation, view: &View) -> bool {
    let mut wanted = observation.cluster.wanted.iter();
    wanted.any(|name| !view.needs(name) && !observation.is_fenced(name))
}

/// A working standby, the node that should replace it, and that node's advantage in words.
pub(crate) struct Swap {
    pub old: NodeId,
    pub new: NodeId,
    pub advantage: String,
}

/// A swap to a node that shares fewer failure domains with the other copies, or that shares the
/// same ones and has no holes in its history.
pub(crate) fn swap_for_better_standby(ctx: Context<'_>, view: &View) -> Option<Swap> {
    let observation = ctx.observation;
    view.synchronous.iter().find_map(|old| {
        let drawbacks = |node: &NodeId| {
            let overlap = Overlap::in_place_of(observation, view, old, node);
            (overlap, observation.has_holes(&node.name))
        };
        if drawbacks(old) == Default::default() {
            return None;
        }
        let new = lasting_replacements(observation, view, old)
            .into_iter()
            .filter(|new| !is_degraded(ctx, new) && !rollout::is_due(observation, &new.name))
            .min_by_key(drawbacks)
            .filter(|new| drawbacks(new) < drawbacks(old))?;
        let advantage = if drawbacks(&new).0 < drawbacks(old).0 {
            let others = view.complete.iter().filter(|node| *node != old);
            format!("is better isolated from {}", join_names(others, " and "))
        } else {
            "has a fuller history".to_owned()
        };
        let old = old.clone();
        Some(Swap {
            old,
            new,
            advantage,
        })
    })
}

/// Whether `node` is damaged, is behind a black hole, is slow, or recently lost a role for being slow.
pub(crate) fn is_degraded(ctx: Context<'_>, node: &NodeId) -> bool {
    let observation = ctx.observation;
    let was_slow = ctx.tracker.slow_moves.avoids(&node.name, observation.wall);
    is_damaged(observation, node)
        || black_hole::would_stall_writes(observation, &node.name)
        || (observation.cluster.replace_slow_nodes && (was_slow || is_slow(observation, node)))
}

/// A swap away from a standby that would be a poor primary: it is out of space, or its files are
/// damaged.
pub(crate) fn swap_for_sound_disk(observation: &Observation, view: &View) -> Option<Swap> {
    view.synchronous.iter().find_map(|old| {
        let advantage = match observation.live(old)? {
            report if report.disk_full => "has more free disk space",
            report if report.is_damaged() => "has fewer damaged files",
            report if report.quota_reached && disk::cannot_take_writes(observation, &old.name) => {
                "has more free quota or memory"
            }
            _ => return None,
        };
        // A node whose volume moves next has just given up the role, and would do so again.
        let stays = |node: &NodeId| rollout::demotion_reason(observation, &node.name).is_none();
        let mut replacements = lasting_replacements(observation, view, old).into_iter();
        Some(Swap {
            old: old.clone(),
            new: replacements.find(stays)?,
            advantage: advantage.to_owned(),
        })
    })
}

/// A damaged standby that no node can replace, but that may leave to be rebuilt because two
/// undamaged copies remain.
pub(crate) fn dispensable_damaged_standby<'a>(
    observation: &Observation,
    view: &'a View,
) -> Option<&'a NodeId> {
    let old = view
        .synchronous
        .iter()
        .find(|node| is_damaged(observation, node))?;
    (!has_spare(observation, view) && has_undamaged_pair(observation, view)).then_some(old)
}

/// Whether at least two nodes with a role are undamaged.
pub(crate) fn has_undamaged_pair(observation: &Observation, view: &View) -> bool {
    let undamaged = view
        .complete
        .iter()
        .filter(|node| !is_damaged(observation, node));
    undamaged.count() >= 2
}

/// Whether `node` could keep a role at least as long as `old` would.
pub(super) fn can_relieve(observation: &Observation, node: &NodeId, old: &NodeId) -> bool {
    let name = &node.name;
    observation.wanted(name)
        && observation.is_active(name)
        // Every pod may be due for days, until a maintenance window opens.
        && (!rollout::is_due(observation, name) || rollout::is_due(observation, &old.name))
        && disk::is_sound(observation, name)
}

/// The nodes without a role that could become a standby immediately and relieve `old`, best first.
pub(super) fn lasting_replacements(
    observation: &Observation,
    view: &View,
    old: &NodeId,
) -> Vec<NodeId> {
    let Some(primary) = observation.live(&view.primary) else {
        return Vec::new();
    };
    let others = view.synchronous.iter().filter(|node| *node != old);
    let others: Vec<NodeId> = others.cloned().collect();
    let mut nodes = ranked_to_join(observation, view, Some(primary), &others);
    nodes.retain(|node| {
        node != old
            && can_relieve(observation, node, old)
            && is_caught_up(observation, primary, node)
            && !black_hole::would_stall_writes(observation, &node.name)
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
        let primary_name = &primary.node.name;
        let name = &peer.node.name;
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
