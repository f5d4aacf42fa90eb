//! When a role moves away from a node that works but delays every write. A move is an ordinary
//! change of standby (V4) or switchover (V8), so a wrong decision costs an epoch and loses nothing.

use standby_core::{Latency, Micros, NodeId, View};

use super::candidates;
use super::context::Context;
use super::sync_standby::{Overlap, can_relieve, lasting_replacements};
use crate::health::degraded::{is_slow, latency};
use crate::limits;
use crate::model::{NodeReport, Observation};
use crate::tracker::{Role, SlowMove};

/// The move of `role` to carry out now, if any.
pub(crate) fn current_move(ctx: Context<'_>, view: &View, role: Role) -> Option<SlowMove> {
    let moves = &ctx.tracker.slow_moves;
    // A pending standby lasts for the epoch, so a swap goes on even if the old standby recovers.
    if let Some(swap) = &moves.started
        && (swap.epoch, swap.role) == (view.epoch, Role::Standby)
        && lasting_replacements(ctx.observation, view, &swap.old).contains(&swap.new)
    {
        return (role == Role::Standby).then(|| swap.clone());
    }
    // Until the next view is recorded, writes wait for one more node, or stop altogether.
    due_move(ctx, view).filter(|due| due.role == role && moves.api_responds(ctx.now) == Some(true))
}

/// The move to begin as soon as the API server is known to respond.
pub(crate) fn due_move(ctx: Context<'_>, view: &View) -> Option<SlowMove> {
    let primary = ctx.observation.live(&view.primary)?;
    slow_nodes(primary).find_map(|(node, own)| move_from(ctx, view, primary, node, own).ok())
}

/// The nodes that are slow or have stalled.
pub(crate) fn slow_nodes(primary: &NodeReport) -> impl Iterator<Item = (&NodeId, Latency)> {
    let is_slow = |it: &Latency| it.stalled || it.slow_for.as_millis() >= limits::SLOW_AFTER_MS;
    primary.latencies().filter(move |(_, it)| is_slow(it))
}

/// The move that takes the role of the slow node `old`, or why there is none.
pub(crate) fn move_from(
    ctx: Context<'_>,
    view: &View,
    primary: &NodeReport,
    old: &NodeId,
    own: Latency,
) -> Result<SlowMove, String> {
    let observation = ctx.observation;
    let cluster = &observation.cluster;
    let (role, new) = if *old == view.primary {
        (Role::Primary, faster_primary(ctx, view, own))
    } else if view.synchronous.contains(old) {
        (
            Role::Standby,
            faster_standby(observation, view, primary, old, own),
        )
    } else {
        return Err("writes do not wait for it".into());
    };
    if !cluster.replace_slow_nodes {
        return Err("failover.replaceSlowNodes is false".into());
    }
    if cluster.requests.paused {
        return Err("the cluster is paused".into());
    }
    if role == Role::Primary && !cluster.automatic {
        return Err("failover.mode is Manual".into());
    }
    let new = new.ok_or("no faster node can take its role")?;
    if let Some(wait) = ctx.tracker.slow_moves.pending_wait(role, observation.wall) {
        return Err(format!(
            "its role has already moved in the last {} s",
            wait.as_millis() / 1_000
        ));
    }
    let lasts_ms = match role {
        Role::Primary => limits::SLOW_PRIMARY_AFTER_MS,
        Role::Standby if costs_a_zone(observation, view, old, &new) => limits::SLOW_ZONE_AFTER_MS,
        Role::Standby => 0,
    };
    if own.slow_for.as_millis() < lasts_ms {
        return Err(format!("{} takes over if this lasts", new.name));
    }
    let fault = if own.stalled {
        "has stalled"
    } else {
        "is slow"
    };
    Ok(SlowMove {
        epoch: view.epoch,
        role,
        why: format!("{} {fault}, and {} replaces it", old.name, new.name),
        old: old.clone(),
        new,
        stalled_at: own.stalled.then_some(primary.commit),
    })
}

/// Whether `node` would cut the latency of a `slow` node by a third, its distance included.
fn is_faster(observation: &Observation, node: &NodeId, slow: Latency) -> bool {
    latency(observation, node).is_some_and(|own| {
        own.slow_for.as_millis() <= limits::SLOW_SUSPECTED_MS && own.mean.0 <= slow.mean.0 / 3 * 2
    })
}

/// The standby to promote. Without a fast replica, the old primary would become a standby and delay
/// writes as before.
fn faster_primary(ctx: Context<'_>, view: &View, slow: Latency) -> Option<NodeId> {
    let observation = ctx.observation;
    let is_faster = |node: &NodeId| is_faster(observation, node, slow);
    let replicas = lasting_replacements(observation, view, &view.primary);
    let mut standbys = candidates::promotable(ctx, view).into_iter();
    standbys.find(|node| {
        let hosts = |other| Overlap::of(observation, other, &view.synchronous).hosts;
        let can_follow = |replica| is_faster(replica) && hosts(replica) <= hosts(&view.primary);
        is_faster(node)
            && can_relieve(observation, node, &view.primary)
            && replicas.iter().any(can_follow)
    })
}

fn faster_standby(
    observation: &Observation,
    view: &View,
    primary: &NodeReport,
    old: &NodeId,
    slow: Latency,
) -> Option<NodeId> {
    let keeps_hosts_apart = |node: &NodeId| {
        let mut copies = view.complete.iter().filter(|copy| *copy != old);
        copies.all(|copy| {
            let shares = |other: &NodeId| observation.colocation(&copy.name, &other.name).same_host;
            !shares(node) || shares(old)
        })
    };
    let helps = |node: &NodeId| {
        if slow.stalled {
            !is_slow(observation, node) && can_end_stall(primary, node, slow)
        } else {
            // Writes also wait for the primary's disk. If that is as slow, the replica may only
            // look faster because it syncs less often.
            is_faster(observation, node, slow) && is_faster(observation, &view.primary, slow)
        }
    };
    lasting_replacements(observation, view, old)
        .into_iter()
        .filter(|node| keeps_hosts_apart(node) && helps(node))
        .min_by_key(|node| costs_a_zone(observation, view, old, node))
}

/// Whether more complete copies would share a zone with `new` in place of the standby `old`.
fn costs_a_zone(observation: &Observation, view: &View, old: &NodeId, new: &NodeId) -> bool {
    let zones = |node| Overlap::in_place_of(observation, view, old, node).zones;
    zones(new) > zones(old)
}

/// A stall may be over in a moment, so it is no reason to settle for a distant node.
fn can_end_stall(primary: &NodeReport, node: &NodeId, stalled: Latency) -> bool {
    let margin = Micros::from_millis(limits::STALL_REPLACEMENT_SLOWER_MS).max(stalled.mean);
    primary.peer(node).is_some_and(|peer| {
        peer.durable >= primary.commit
            && peer.silent.as_millis() < limits::STALL_REPLACEMENT_SILENT_MS
            && peer
                .latency
                .is_some_and(|own| own.mean <= stalled.mean.plus(margin))
    })
}
