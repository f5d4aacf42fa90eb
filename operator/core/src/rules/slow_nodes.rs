//! When a role moves away from a node that works but delays every write. A move is an ordinary
//! change of standby (V4) or switchover (V8), so a wrong decision costs an epoch and loses nothing.

use standby_core::{Latency, Micros, NodeId, View};

use super::candidates;
use super::context::Context;
use super::sync_standby::{Overlap, can_relieve, lasting_replacements, ranked_candidates};
use crate::health::degraded::{is_slow, latency};
use crate::health::{black_hole, shortage};
use crate::limits;
use crate::model::{NodeReport, Observation, Shortage};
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
    let mut findings = findings(ctx.observation, primary).into_iter();
    findings.find_map(|finding| move_from(ctx, view, primary, finding).ok())
}

/// A node that is slow or has stalled.
#[derive(Clone, Copy)]
pub(crate) struct Finding<'a> {
    pub node: &'a NodeId,
    pub latency: Latency,
    /// The cause, if the node lacks CPU or loses packets.
    pub shortage: Option<Shortage>,
}

impl Finding<'_> {
    /// Whether the finding has held for `duration_ms`. A black hole needs no further wait, because it
    /// is found only after several probes, and stops large writes altogether.
    pub(crate) fn has_lasted(self, duration_ms: u64) -> bool {
        self.is_black_hole() || self.latency.slow_for.as_millis() >= duration_ms
    }

    pub(crate) fn is_black_hole(self) -> bool {
        self.shortage == Some(Shortage::BlackHole)
    }
}

/// The nodes that are slow or have stalled. A node appears once for each cause.
pub(crate) fn findings<'a>(
    observation: &'a Observation,
    primary: &'a NodeReport,
) -> Vec<Finding<'a>> {
    let measured = primary.latencies().map(|(node, latency)| Finding {
        node,
        latency,
        shortage: None,
    });
    let shortages = shortage::of(observation, primary);
    // A shortage of the primary inflates every latency that it measures. A finding then counts only
    // if the shortage cannot explain it: a stall, the primary's own disk, or a follower that is
    // much slower than another.
    let is_own_fault = |finding: &Finding<'_>| {
        finding.latency.stalled
            || *finding.node == primary.node
            || lags_other_followers(primary, finding.node)
    };
    let measured = measured.filter(|finding| shortages.is_empty() || is_own_fault(finding));
    let mut findings: Vec<_> = black_holes(observation).chain(measured).collect();
    for (shortage, slow_for) in shortages {
        let awaited = primary.peers.iter().filter(|peer| peer.awaited);
        let waits = awaited.filter_map(|peer| peer.latency);
        let mean = waits
            .chain(primary.sync_latency)
            .map(|latency| latency.mean)
            .max();
        findings.push(Finding {
            node: &primary.node,
            latency: Latency {
                mean: mean.unwrap_or_default(),
                slow_for,
                stalled: false,
            },
            shortage: Some(shortage),
        });
    }
    findings.retain(|finding| finding.latency.stalled || finding.has_lasted(limits::SLOW_AFTER_MS));
    findings
}

fn black_holes(observation: &Observation) -> impl Iterator<Item = Finding<'_>> {
    let reports = observation.nodes.values().flat_map(|facts| &facts.report);
    reports
        .map(|report| &report.node)
        .filter(|node| !black_hole::reported_peers(observation, &node.name).is_empty())
        .map(|node| Finding {
            node,
            latency: Latency {
                mean: latency(observation, node).unwrap_or_default().mean,
                ..Latency::default()
            },
            shortage: Some(Shortage::BlackHole),
        })
}

/// Whether `node` is a follower that is slow even in comparison with the other followers.
fn lags_other_followers(primary: &NodeReport, node: &NodeId) -> bool {
    let mut others = primary.peers.iter().filter_map(|peer| peer.latency);
    let own = primary.peer(node).and_then(|peer| peer.latency);
    own.is_some_and(|own| {
        own.slow_for.as_millis() > limits::SLOW_SUSPECTED_MS
            && others.any(|other| other.mean.0 < own.mean.0 / limits::SLOW_AMONG_FOLLOWERS_FACTOR)
    })
}

/// The move that takes the role of a slow node, or why there is none.
pub(crate) fn move_from(
    ctx: Context<'_>,
    view: &View,
    primary: &NodeReport,
    finding: Finding<'_>,
) -> Result<SlowMove, String> {
    let old = finding.node;
    let own = finding.latency;
    let observation = ctx.observation;
    let cluster = &observation.cluster;
    let (role, new) = if *old == view.primary {
        (Role::Primary, faster_primary(ctx, view, primary, finding))
    } else if view.synchronous.contains(old) {
        (
            Role::Standby,
            faster_standby(observation, view, primary, finding),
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
    let mut reports = observation.live_reports();
    if !finding.is_black_hole() && reports.any(|report| report.pressure.is_crowded) {
        return Err("many clients are reconnecting, which slows any node".into());
    }
    let new = new.ok_or_else(|| {
        let obstacle = finding
            .shortage
            .and_then(|cause| shortage::obstacle(observation, primary, old, cause));
        obstacle.unwrap_or("no faster node can take its role")
    })?;
    if let Some(wait) = ctx.tracker.slow_moves.pending_wait(role, observation.wall) {
        return Err(format!(
            "its role has already moved in the last {} s",
            wait.as_millis() / 1_000
        ));
    }
    let required_ms = match role {
        Role::Primary => limits::SLOW_PRIMARY_AFTER_MS,
        Role::Standby if costs_a_zone(observation, view, old, &new) => limits::SLOW_ZONE_AFTER_MS,
        Role::Standby => 0,
    };
    if !finding.has_lasted(required_ms) {
        return Err(format!("{} takes over if this lasts", new.name));
    }
    let fault = match finding.shortage {
        Some(shortage) => shortage.to_string(),
        None if own.stalled => "has stalled".to_owned(),
        None => "is slow".to_owned(),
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
fn faster_primary(
    ctx: Context<'_>,
    view: &View,
    primary: &NodeReport,
    slow: Finding<'_>,
) -> Option<NodeId> {
    if slow.is_black_hole() {
        return primary_without_black_hole(ctx, view);
    }
    let observation = ctx.observation;
    let are_faster = |pair: [&NodeId; 2]| match slow.shortage {
        Some(shortage) => {
            shortage::would_end(observation, shortage, pair)
                && !pair.iter().any(|node| lags_other_followers(primary, node))
        }
        None => pair
            .iter()
            .all(|node| is_faster(observation, node, slow.latency)),
    };
    let replicas = lasting_replacements(observation, view, &view.primary);
    let mut standbys = candidates::promotable(ctx, view).into_iter();
    standbys.find(|node| {
        let hosts = |other| Overlap::of(observation, other, &view.synchronous).hosts;
        let can_follow =
            |replica| are_faster([node, replica]) && hosts(replica) <= hosts(&view.primary);
        can_relieve(observation, node, &view.primary) && replicas.iter().any(can_follow)
    })
}

/// The node to promote if the primary is at fault for a black hole. Its next standby need not be caught
/// up, because the black hole may be what keeps it behind.
pub(crate) fn primary_without_black_hole(ctx: Context<'_>, view: &View) -> Option<NodeId> {
    let observation = ctx.observation;
    if !black_hole::is_at_fault(observation, &view.primary.name) {
        return None;
    }
    let followers = ranked_candidates(observation, view, None);
    candidates::promotable(ctx, view).into_iter().find(|node| {
        let can_follow = |other: &NodeId| {
            observation.wanted(&other.name)
                && shortage::would_end(observation, Shortage::BlackHole, [node, other])
        };
        can_relieve(observation, node, &view.primary) && followers.iter().any(can_follow)
    })
}

fn faster_standby(
    observation: &Observation,
    view: &View,
    primary: &NodeReport,
    finding: Finding<'_>,
) -> Option<NodeId> {
    let old = finding.node;
    let slow = finding.latency;
    let keeps_hosts_apart = |node: &NodeId| {
        let mut copies = view.complete.iter().filter(|copy| *copy != old);
        copies.all(|copy| {
            let shares = |other: &NodeId| observation.colocation(&copy.name, &other.name).same_host;
            !shares(node) || shares(old)
        })
    };
    let helps = |node: &NodeId| {
        if finding.is_black_hole() {
            black_hole::would_stall_writes(observation, &old.name)
                && shortage::would_end(observation, Shortage::BlackHole, [&view.primary, node])
        } else if slow.stalled {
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
