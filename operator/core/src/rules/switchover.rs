//! Switchovers (V8): why a healthy primary should hand off its role, to which node, and whether
//! that is possible now. Requests, fences, shutdowns, rolling updates, damage, latency,
//! placement preferences and the balance of primaries are all weighed here.

mod targets;

use standby_api::names;
use standby_core::{NodeId, View};

pub(crate) use self::targets::{
    check_target, emptier_node, preference_delay, preference_reason, preferred_node,
};
use super::candidates::{self, Vacancy};
use super::context::Context;
use super::sync_standby::{can_relieve, is_caught_up};
use super::{rollout, slow_nodes};
use crate::health::black_hole;
use crate::health::degraded::is_damaged;
use crate::health::standby::{self, StandbyHealth};
use crate::model::{NodeFacts, NodeReport, Observation, Rebalancing, Shortage};
use crate::spec::requests::NodeRequest;
use crate::tracker::Role;

/// What triggers a switchover, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// The primary is fenced. It steps down even if no node can take over.
    Fenced,
    /// The primary's process, pod or volume is about to go away.
    Leaving,
    /// The user or a client requested it.
    Requested,
    /// The primary's pod is the next to be replaced, by a restart, a rolling update or a drain.
    Rollout,
    /// The primary has damaged files.
    Damaged,
    /// The primary's disk is much slower than the other nodes.
    Slow,
    /// `failover.preference` ranks another node higher.
    Preference,
    /// Another node has fewer primaries in its zone or on its host.
    Balance,
}

impl Trigger {
    /// Whether the primary can keep its role for as long as the switchover is not possible.
    pub(crate) fn can_wait(self) -> bool {
        !matches!(self, Self::Fenced | Self::Leaving)
    }
}

/// A switchover that should happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Switchover {
    pub trigger: Trigger,
    pub why: String,
    /// The pod to promote. `None` means the best candidate.
    pub target: Option<String>,
}

/// Whether a switchover can start now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// A standby can take over immediately.
    Ready,
    /// This node must become the standby first.
    NeedsStandby(NodeId),
    /// The switchover is not possible now, for this reason.
    Blocked(String),
}

/// The switchover that the primary of `view` should perform, if any.
pub(crate) fn wanted(ctx: Context<'_>, view: &View) -> Option<Switchover> {
    let observation = ctx.observation;
    let name = &view.primary.name;
    let to_any = |trigger, why| Switchover {
        trigger,
        why,
        target: None,
    };
    if observation.is_fenced(name) {
        return Some(to_any(Trigger::Fenced, format!("{name} is fenced")));
    }
    let facts = observation.node(name)?;
    primary_leaving_reason(observation, name, facts)
        .map(|why| to_any(Trigger::Leaving, why))
        .or_else(|| check_request(observation, view, active_request(observation, view)?).ok())
        .or_else(|| requested_by_client(observation, view))
        .or_else(|| {
            rollout::demotion_reason(observation, name).map(|why| to_any(Trigger::Rollout, why))
        })
        .or_else(|| to_undamaged_node(ctx, view))
        .or_else(|| to_faster_node(ctx, view))
        .or_else(|| to_preferred_node(ctx, view))
        .or_else(|| to_emptier_node(ctx, view))
}

/// If the standby is damaged too, it is replaced first.
fn to_undamaged_node(ctx: Context<'_>, view: &View) -> Option<Switchover> {
    let observation = ctx.observation;
    if !observation.cluster.automatic || !is_damaged(observation, &view.primary) {
        return None;
    }
    let mut standbys = candidates::promotable(ctx, view).into_iter();
    let target = standbys.find(|node| can_relieve(observation, node, &view.primary))?;
    Some(Switchover {
        trigger: Trigger::Damaged,
        why: format!("{} has damaged files", view.primary.name),
        target: Some(target.name),
    })
}

fn to_faster_node(ctx: Context<'_>, view: &View) -> Option<Switchover> {
    slow_nodes::current_move(ctx, view, Role::Primary).map(|slow_move| Switchover {
        trigger: Trigger::Slow,
        why: slow_move.why,
        target: Some(slow_move.new.name),
    })
}

fn primary_leaving_reason(
    observation: &Observation,
    name: &str,
    facts: &NodeFacts,
) -> Option<String> {
    if facts.live().is_some_and(|report| report.wants_switchover) {
        return Some(format!("{name} is shutting down and asks for a switchover"));
    }
    // Moving off a volume that is being deleted must not leave a view that cannot acknowledge
    // writes.
    let only_volume_is_leaving = facts.active_pod().is_some() && facts.is_losing_volume();
    if only_volume_is_leaving && !has_pair_without(observation, name) {
        return None;
    }
    rollout::leaving_reason(observation, name)
}

/// Whether at least two nodes other than `name` are active and reachable.
fn has_pair_without(observation: &Observation, name: &str) -> bool {
    let others = observation
        .cluster
        .wanted
        .iter()
        .filter(|other| *other != name)
        .filter_map(|other| observation.node(other))
        .filter(|facts| facts.is_active() && facts.live().is_some());
    others.count() >= 2
}

/// The switchover or promote request that applies in `view`.
///
/// A request applies in the epoch it names. A switchover request also applies in the next epoch if
/// its target is the standby there. Making it the standby took that epoch, and the primary cannot
/// have changed, because a new primary is first recorded without a standby (V4).
pub(crate) fn active_request<'a>(
    observation: &'a Observation,
    view: &View,
) -> Option<&'a NodeRequest> {
    let requests = &observation.cluster.requests;
    let names_standby = |request: &NodeRequest| observation.is_standby(&request.node);
    let switchover = requests.switchover.as_ref().filter(|request| {
        request.epoch == view.epoch
            || (request.epoch.next() == view.epoch && names_standby(request))
    });
    let promote = requests
        .promote
        .as_ref()
        .filter(|request| request.epoch == view.epoch && names_standby(request));
    switchover.or(promote)
}

/// Turns a request into a switchover, or explains why its target is not valid.
pub(crate) fn check_request(
    observation: &Observation,
    view: &View,
    request: &NodeRequest,
) -> Result<Switchover, String> {
    let name = &request.node;
    let target = if name == names::SWITCHOVER_ANY {
        None
    } else if view.primary.name == *name {
        return Err(format!("{name} is already primary"));
    } else {
        check_target(observation, view, name)?;
        Some(name.clone())
    };
    Ok(Switchover {
        trigger: Trigger::Requested,
        why: format!(
            "a switchover to {name} was requested in epoch {}",
            request.epoch
        ),
        target,
    })
}

/// A switchover to a standby that a client requested through etcd's `MoveLeader`.
fn requested_by_client(observation: &Observation, view: &View) -> Option<Switchover> {
    let name = observation
        .live(&view.primary)?
        .wants_switchover_to
        .as_ref()?;
    let is_valid = observation.is_standby(name) && check_target(observation, view, name).is_ok();
    is_valid.then(|| Switchover {
        trigger: Trigger::Requested,
        why: format!("a client requested a switchover to {name}"),
        target: Some(name.clone()),
    })
}

fn to_preferred_node(ctx: Context<'_>, view: &View) -> Option<Switchover> {
    let name = preferred_node(ctx.observation, view)?;
    preference_delay(ctx, name).is_none().then(|| Switchover {
        trigger: Trigger::Preference,
        why: preference_reason(view, name),
        target: Some(name.to_owned()),
    })
}

fn to_emptier_node(ctx: Context<'_>, view: &View) -> Option<Switchover> {
    if ctx.observation.cluster.balance.rebalancing != Rebalancing::Granted {
        return None;
    }
    let name = emptier_node(ctx, view)?;
    Some(Switchover {
        trigger: Trigger::Balance,
        why: format!("the zone or host of {name} has fewer primaries"),
        target: Some(name.to_owned()),
    })
}

/// Whether `switchover` can start now. `is_healthy` means that nothing else is wrong with the
/// cluster.
pub(crate) fn readiness(
    ctx: Context<'_>,
    view: &View,
    primary: &NodeReport,
    switchover: &Switchover,
    is_healthy: bool,
) -> Readiness {
    let observation = ctx.observation;
    if switchover.trigger.can_wait()
        && let Some(why) = reason_to_postpone(ctx, view, primary, switchover)
    {
        return Readiness::Blocked(why);
    }
    // The primary could not drain to a failed standby, and dropping that one is quick.
    let has_failed = |node: &&NodeId| standby::is_lost(observation, primary, node);
    if view.synchronous.len() > 1
        && let Some(node) = view.synchronous.iter().find(has_failed)
    {
        return Readiness::Blocked(format!("{} is not a healthy standby", node.name));
    }
    let can_take_over = |node: &NodeId| {
        standby::evaluate(observation, primary, node) == StandbyHealth::Healthy
            && rollout::standby_leaving_reason(observation, &node.name).is_none()
    };
    let Some(name) = &switchover.target else {
        return if view.synchronous.iter().any(can_take_over) {
            Readiness::Ready
        } else {
            Readiness::Blocked("no synchronous node can take over".into())
        };
    };
    if let Some(node) = view.synchronous.iter().find(|node| node.name == *name) {
        return if can_take_over(node) {
            Readiness::Ready
        } else {
            Readiness::Blocked(format!("{name} is not a healthy standby"))
        };
    }
    let Some(report) = observation.live_by_name(name) else {
        return Readiness::Blocked(format!("{name} cannot be reached"));
    };
    if !is_healthy {
        return Readiness::Blocked("the cluster is not healthy".into());
    }
    if !is_caught_up(observation, primary, &report.node) {
        let lag = primary
            .peer(&report.node)
            .and_then(|peer| primary.excessive_lag(peer));
        let detail = match lag {
            Some(lag) => format!("it is {lag}"),
            None => "it does not follow the primary".to_owned(),
        };
        return Readiness::Blocked(format!("{name} has not caught up: {detail}"));
    }
    Readiness::NeedsStandby(report.node.clone())
}

/// Why a switchover would leave the cluster worse off than the current primary does.
fn reason_to_postpone(
    ctx: Context<'_>,
    view: &View,
    primary: &NodeReport,
    switchover: &Switchover,
) -> Option<String> {
    let observation = ctx.observation;
    let best = candidates::promotable(ctx, view)
        .into_iter()
        .find(|node| view.synchronous.contains(node));
    let name = switchover.target.clone().or(best.map(|node| node.name));
    if let Some(name) = name
        && let Some(target) = observation.live_by_name(&name)
    {
        if let Some(why) = target.lacks_space_unlike(primary) {
            return Some(why);
        }
        // A rolling update cannot wait, because a cluster of two never rebuilds a damaged node.
        if target.is_damaged() && !primary.is_damaged() && switchover.trigger != Trigger::Rollout {
            return Some(format!("{name} has damaged files"));
        }
        if black_hole::is_at_fault(observation, &name)
            && !black_hole::is_at_fault(observation, &view.primary.name)
        {
            return Some(format!("{name} {}", Shortage::BlackHole));
        }
    }
    // The standby has no more than a rolled-back primary, so no node could be promoted after a
    // step-down.
    let evidence = candidates::rollback_evidence(ctx, view, primary)?;
    Some(format!("{}: {evidence}", view.primary.name))
}

/// The node to promote after the primary of `view` has stepped down: the switchover's target if
/// possible, otherwise the best candidate.
pub(crate) fn successor(ctx: Context<'_>, view: &View) -> Option<NodeId> {
    let successors = candidates::successors(ctx, view, Vacancy::SteppedDown);
    let target = wanted(ctx, view).and_then(|switchover| switchover.target);
    let target = target.and_then(|name| successors.iter().find(|node| node.name == name));
    target.or(successors.first()).cloned()
}
