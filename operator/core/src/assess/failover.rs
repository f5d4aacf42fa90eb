//! Assesses a cluster whose primary is not acting in its role: which node to promote, or what the
//! promotion is waiting for.

use standby_api::reasons::{Fault, Phase};
use standby_core::{Micros, NodeId, View};

use super::situation::Situation;
use crate::health::connectivity::{follower_reaching_primary, unreachable_reason};
use crate::health::primary::{self, Failure, is_suspicion};
use crate::limits;
use crate::model::{NodeFacts, Observation, PvcFacts, Shortage, join_names};
use crate::rules::candidates::{self, Vacancy};
use crate::rules::data_loss::{self, ApprovedLoss};
use crate::rules::{Context, longest_log, slow_nodes, switchover, takeover_grace};

/// The primary has not stored the view that was pushed to it. If it is reachable and that lasts too
/// long, its disk must be hung or full without it reporting so, and another complete node is
/// promoted.
pub(super) fn assess_adopting(ctx: Context<'_>, view: &View, why: String) -> Situation {
    let timer = ctx.tracker.timers.adopting;
    let primary = ctx.observation.live(&view.primary);
    let is_stuck = ctx.has_lasted(timer, limits::ADOPT_MAX_MS)
        && primary.is_some_and(|report| report.epoch() < view.epoch)
        && !candidates::successors(ctx, view, Vacancy::PrimaryFailed).is_empty();
    let situation = if is_stuck {
        let failure = Failure {
            fault: Fault::WritePathStuck,
            why: format!("{why} for {} ms", timer.elapsed(ctx.now).as_millis()),
        };
        assess_failed(ctx, view, failure)
    } else {
        Situation::new(Phase::Adopting, why)
    };
    Situation {
        primary_adopting: true,
        ..situation
    }
}

/// Only the operator has lost the primary.
pub(super) fn assess_suspected(ctx: Context<'_>, view: &View, why: String) -> Situation {
    // The old pod's reports disappeared with its stream, so only the tracker can detect a
    // replacement.
    if ctx
        .tracker
        .primary_pod_replaced(ctx.observation, &view.primary)
    {
        return assess_failed(ctx, view, primary::pod_recreated(&view.primary.name));
    }
    // The administrator may abandon a primary that holds the only complete copy, unless a follower
    // still reaches it. It would then keep acknowledging writes that no approval covers.
    if view.alone
        && follower_reaching_primary(ctx.observation, view).is_none()
        && let Some(loss) = data_loss::approved_loss(ctx, view)
    {
        let situation = forced_promotion(loss, &why);
        let failure = Some(Failure {
            fault: Fault::Unreachable,
            why,
        });
        return Situation {
            failure,
            ..situation
        };
    }
    Situation {
        suspicion: Some(why.clone()),
        ..Situation::new(Phase::Suspected, why)
    }
}

/// Turns `situation` into a failover if the primary is at fault for an MTU black hole, and cannot
/// switch over. One large message blocks its connection to a standby or to the operator for good.
pub(super) fn escape_black_hole(ctx: Context<'_>, view: &View, situation: Situation) -> Situation {
    let cluster = &ctx.observation.cluster;
    let may_move = cluster.automatic && cluster.replace_slow_nodes && !cluster.requests.paused;
    let can_switch_over = situation.phase == Phase::SwitchingOver
        || (situation.phase == Phase::Healthy && situation.suspicion.is_none());
    if !may_move || can_switch_over || situation.failure.is_some() {
        return situation;
    }
    let is_next = |node: &NodeId| {
        candidates::successors(ctx, view, Vacancy::PrimaryFailed).first() == Some(node)
    };
    if !slow_nodes::primary_without_black_hole(ctx, view).is_some_and(|node| is_next(&node)) {
        return situation;
    }
    let failure = Failure {
        fault: Fault::WritePathStuck,
        why: format!(
            "{} {}, and cannot switch over",
            view.primary.name,
            Shortage::BlackHole
        ),
    };
    assess_failed(ctx, view, failure)
}

/// The primary has stepped down. That is final within the epoch (V8), so some node must be
/// promoted.
pub(super) fn assess_stepped_down(ctx: Context<'_>, view: &View, drained: bool) -> Situation {
    let name = &view.primary.name;
    let Some(successor) = switchover::successor(ctx, view) else {
        let why = format!("{name} stepped down, and no node can take over");
        return match data_loss::approved_loss(ctx, view) {
            Some(loss) => forced_promotion(loss, &why),
            None => Situation {
                primary_stepped_down: true,
                ..Situation::new(Phase::PrimaryFenced, why)
            },
        };
    };
    // With no other complete node to wait for, the old primary succeeds itself and needs no drain.
    let is_gone = |node: &NodeId| {
        let facts = ctx.observation.node(&node.name);
        facts.is_none_or(|facts| unreachable_reason(facts).is_some())
    };
    let is_last_node = successor == view.primary
        && view
            .complete
            .iter()
            .filter(|node| **node != view.primary)
            .all(is_gone);
    let timed_out = ctx.has_lasted(ctx.tracker.timers.stepped_down, limits::DRAIN_MAX_MS);
    let why = if is_last_node {
        format!("{name} stepped down, and no other node can take over")
    } else if drained {
        format!("{name} stepped down and the standby is in sync")
    } else {
        format!(
            "{name} stepped down in epoch {} and is draining",
            view.epoch
        )
    };
    Situation {
        next_primary: (drained || timed_out || is_last_node).then_some(successor),
        primary_stepped_down: true,
        ..Situation::new(Phase::SwitchingOver, why)
    }
}

/// The primary has failed.
pub(super) fn assess_failed(ctx: Context<'_>, view: &View, failure: Failure) -> Situation {
    let vacancy = vacancy_after(&failure);
    let restarted_primary = ctx
        .observation
        .live(&view.primary)
        .filter(|_| vacancy == Vacancy::Restart);
    let why = match restarted_primary
        .and_then(|report| candidates::rollback_evidence(ctx, view, report))
    {
        Some(evidence) => format!("{}; {evidence}", failure.why),
        None => failure.why.clone(),
    };
    let successors = candidates::successors(ctx, view, vacancy);
    let requested = requested_successor(ctx.observation, view, &successors);
    let situation =
        if let Some(delay) = promotion_delay(ctx, view, &failure, &successors, requested) {
            Situation {
                why: format!("{why}; {}", delay.why),
                ..delay
            }
        } else if let Some(node) =
            requested.or_else(|| unattended_successor(ctx, view, vacancy, &successors))
        {
            Situation {
                next_primary: Some(node.clone()),
                ..Situation::new(Phase::FailingOver, why)
            }
        } else if let Some(loss) = data_loss::approved_loss(ctx, view) {
            forced_promotion(loss, &why)
        } else {
            without_promotion(ctx, view, successors.first(), &why)
        };
    Situation {
        failure: Some(failure),
        ..situation
    }
}

/// A primary that merely restarted may succeed itself in a new epoch.
fn vacancy_after(failure: &Failure) -> Vacancy {
    match failure.fault {
        Fault::Restarted => Vacancy::Restart,
        _ => Vacancy::PrimaryFailed,
    }
}

/// The successor that the administrator named in a request for this epoch.
fn requested_successor<'a>(
    observation: &Observation,
    view: &View,
    successors: &'a [NodeId],
) -> Option<&'a NodeId> {
    let requests = &observation.cluster.requests;
    [&requests.promote, &requests.switchover]
        .into_iter()
        .flatten()
        .filter(|request| request.epoch == view.epoch)
        .find_map(|request| successors.iter().find(|node| node.name == request.node))
}

/// The successor that may be promoted without a request.
fn unattended_successor<'a>(
    ctx: Context<'_>,
    view: &View,
    vacancy: Vacancy,
    successors: &'a [NodeId],
) -> Option<&'a NodeId> {
    if ctx.observation.cluster.automatic {
        return successors.first();
    }
    // Even in manual mode a restarted primary resumes, or yields to a node with a longer log.
    if vacancy != Vacancy::Restart || !candidates::promotable(ctx, view).contains(&view.primary) {
        return None;
    }
    let old_primary = successors.iter().find(|node| **node == view.primary);
    old_primary.or(successors.first())
}

fn forced_promotion(loss: ApprovedLoss, why: &str) -> Situation {
    let why = format!(
        "{why}; {} accepted the loss of entries up to {}",
        loss.record.by,
        loss.up_to()
    );
    Situation {
        next_primary: Some(loss.node.clone()),
        approved_loss: Some(loss),
        ..Situation::new(Phase::FailingOver, why)
    }
}

/// Explains what a failed cluster is waiting for. `best` is the node that a request could promote.
fn without_promotion(ctx: Context<'_>, view: &View, best: Option<&NodeId>, why: &str) -> Situation {
    if let Some(NodeId { name, .. }) = best {
        let why = format!(
            "{why}; failover.mode is Manual: restart {}, or annotate \
             standby.dev/promote={name}@{} to promote {name}, which has every acknowledged write",
            view.primary.name, view.epoch
        );
        return Situation::new(Phase::AwaitingManualFailover, why);
    }
    if complete_node_is_starting(ctx, view) {
        let why = format!("{why}; a node that has every acknowledged write is starting");
        return Situation::new(Phase::Starting, why);
    }
    let why = format!(
        "{why}; no node can be promoted: only {} have every acknowledged write, and none of them \
         can take over now",
        join_names(&view.complete, ", ")
    );
    Situation::new(Phase::FailoverBlocked, why)
}

/// Whether a complete node's pod is starting and has not timed out, as after hibernation or the
/// deletion of all pods.
fn complete_node_is_starting(ctx: Context<'_>, view: &View) -> bool {
    let is_starting = |facts: &NodeFacts| {
        let has_volume = facts.pvc.as_ref().is_some_and(PvcFacts::is_usable);
        let pod_is_new = facts.pod.as_ref().is_none_or(|pod| {
            ctx.is_within(pod.since, limits::STARTING_MAX_MS)
                && pod.deleting_since.is_none()
                && !pod.is_terminated()
        });
        // A node that already reports but is not promotable has another volume or refuses, so
        // waiting does not help.
        has_volume
            && pod_is_new
            && facts.live().is_none()
            && facts.host_downtime(ctx.now) == Micros(0)
    };
    !ctx.has_lasted(ctx.tracker.timers.primary_failed, limits::STARTING_MAX_MS)
        && view
            .complete
            .iter()
            .filter_map(|node| ctx.observation.node(&node.name))
            .any(is_starting)
}

/// What delays the promotion although there is a successor. A request skips only the throttle. It
/// cannot skip the waits that protect writes, because it may predate the failure and does not
/// approve data loss.
fn promotion_delay(
    ctx: Context<'_>,
    view: &View,
    failure: &Failure,
    successors: &[NodeId],
    requested: Option<&NodeId>,
) -> Option<Situation> {
    if successors.is_empty() {
        return None;
    }
    await_view_confirmation(ctx, view)
        .or_else(|| await_longer_log(ctx, view, successors))
        .or_else(|| throttle(ctx, failure).filter(|_| requested.is_none()))
}

/// Waits out the takeover grace period. If the recorded view was restored from a backup, a failover
/// based on it would conflict with the nodes' later view (V10).
fn await_view_confirmation(ctx: Context<'_>, view: &View) -> Option<Situation> {
    let pending = takeover_grace::pending_nodes(ctx, view);
    if pending.is_empty() {
        return None;
    }
    let is_confirmed = ctx.tracker.confirmed_epoch == Some(view.epoch);
    let quantifier = if is_confirmed { "not every" } else { "no" };
    let why = format!(
        "{quantifier} node has confirmed epoch {} since this operator took over: {} may still \
         report a later one",
        view.epoch,
        pending.join(", ")
    );
    let limit = takeover_grace::duration(ctx, view);
    Some(Situation::delayed(Phase::Confirming, why, limit))
}

/// Waits, for as long as a pod may take to start, for complete nodes that may be ahead of every
/// successor. Promoting a log that lacks acknowledged writes would make the others truncate them.
/// The wait costs little, since writes need a second node anyway.
fn await_longer_log(ctx: Context<'_>, view: &View, successors: &[NodeId]) -> Option<Situation> {
    let awaited = longest_log::possibly_ahead(ctx.observation, view, successors);
    if awaited.is_empty()
        || ctx.has_lasted(
            ctx.tracker.timers.awaiting_longer_log,
            limits::STARTING_MAX_MS,
        )
    {
        return None;
    }
    let why = format!(
        "no log is confirmed, and {} may have a longer log than {}",
        awaited.join(", "),
        successors.first()?.name
    );
    let limit = Micros::from_millis(limits::STARTING_MAX_MS);
    Some(Situation::delayed(Phase::Starting, why, limit))
}

/// Whether the timer of [`await_longer_log`] runs. It does not while the promotion is blocked by
/// something else, such as a pause or the lack of a successor.
pub(crate) fn is_awaiting_longer_log(ctx: Context<'_>, view: &View, failure: &Failure) -> bool {
    let successors = candidates::successors(ctx, view, vacancy_after(failure));
    !ctx.observation.cluster.requests.paused
        && !successors.is_empty()
        && !longest_log::possibly_ahead(ctx.observation, view, &successors).is_empty()
}

/// Backs off exponentially once failovers based on suspicion reach `failover.limit`, so that a
/// flapping network cannot move the primary endlessly. A proven failure is never throttled, and the
/// delay ends without manual intervention.
fn throttle(ctx: Context<'_>, failure: &Failure) -> Option<Situation> {
    let Context {
        observation,
        tracker,
        now,
    } = ctx;
    let cluster = &observation.cluster;
    let limit = &cluster.policy.limit;
    let count = tracker.recent_suspicion_failovers(observation, now);
    if !cluster.automatic || !is_suspicion(failure.fault) || count < limit.count {
        return None;
    }
    let doublings = u32::try_from(count - limit.count + 1).unwrap_or(u32::MAX);
    let factor = 1_u64.checked_shl(doublings).unwrap_or(u64::MAX);
    let delay = Micros(cluster.thresholds.silence_max.0.saturating_mul(factor)).min(limit.within);
    if tracker.timers.primary_failed.elapsed(now) >= delay {
        return None;
    }
    let why = format!(
        "there were {count} failovers on suspicion within {} s, so this one waits until the \
         suspicion has lasted {} s or the failure is proven",
        limit.within.as_millis() / 1_000,
        delay.as_millis() / 1_000
    );
    Some(Situation::delayed(Phase::FailoverThrottled, why, delay))
}
