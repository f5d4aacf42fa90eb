//! The primary has failed, or has stepped down: who follows it, what holds that up, and who has to be
//! asked.

use standby_core::{Micros, NodeId, View};

use super::consent::{self, AcceptedLoss};
use super::situation::{Failure, Situation};
use super::{Phase, handover, hearing, outage};
use crate::candidate;
use crate::judge;
use crate::limits;
use crate::memory::Tracker;
use crate::observe::Observation;

/// The complete nodes beside the primary.
fn others(view: &View) -> impl Iterator<Item = &NodeId> {
    view.complete.iter().filter(|node| **node != view.primary)
}

/// It stepped down, for good within the epoch (V8): somebody has to be promoted.
pub(super) fn stepped_down(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    drained: bool,
    now: Micros,
) -> Situation {
    let waited = memory.stepped_down.held(now);
    let overdue = waited >= Micros::from_millis(limits::DRAIN_MAX_MS);
    let name = &view.primary.name;
    let successor = handover::successor(observation, memory, view, now);
    // With no other left to wait for, the one that stepped down has everything itself.
    let nobody_else = successor.as_ref() == Some(&view.primary)
        && others(view).all(|node| {
            let facts = observation.node(&node.name);
            facts.is_none_or(|facts| judge::gone_for_operator(facts).is_some())
        });
    if successor.is_none() {
        let why = format!("{name} stepped down, and nobody can take over");
        let loss = consent::accepted_loss(observation, memory, view);
        return match loss {
            Some(loss) => with_loss(loss, &why, None),
            None => Situation {
                stepped_down: Some(drained),
                ..Situation::of(Phase::PrimaryFenced, why)
            },
        };
    }
    let why = if nobody_else {
        format!("{name} stepped down, and nobody else can take over")
    } else if drained {
        format!("{name} stepped down and the synchronous node has everything")
    } else {
        format!("{name} stepped down in epoch {} and drains", view.epoch)
    };
    Situation {
        promote: successor.filter(|_| drained || overdue || nobody_else),
        stepped_down: Some(drained),
        ..Situation::of(Phase::SwitchingOver, why)
    }
}

/// A person accepted what may be lost.
pub(super) fn with_loss(loss: AcceptedLoss, why: &str, failure: Option<Failure>) -> Situation {
    let why = format!(
        "{why}; {} accepted the loss of entries up to {}",
        loss.record.by,
        loss.up_to()
    );
    Situation {
        promote: Some(loss.node.clone()),
        loss: Some(loss),
        failure,
        ..Situation::of(Phase::FailingOver, why)
    }
}

/// The primary has failed: who is promoted, or what that waits for.
pub(super) fn failed(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    failure: Failure,
    now: Micros,
) -> Situation {
    let itself = failure.may_go_on();
    let report = observation.live(&view.primary).filter(|_| itself);
    let why = match report.and_then(|report| candidate::put_back(memory, view, report)) {
        Some(what) => format!("{}; {what}", failure.why),
        None => failure.why.clone(),
    };
    let goes_on = candidate::promotable(observation, memory, view, itself).contains(&view.primary);
    let could = outage::could_lead(observation, memory, view, &failure);
    let best = could.first().cloned();
    let ordered = ordered(observation, view, &could);
    let judged = (&failure, could.as_slice());
    if let Some(mut waits) = waits(observation, memory, view, judged, ordered.as_ref(), now) {
        waits.why = format!("{why}; {}", waits.why);
        waits.failure = Some(failure);
        return waits;
    }
    // The old primary may simply go on in a new epoch: nobody has to be asked for that. Nor for going on with the
    // other, if its log is longer.
    let resumed = could.iter().find(|node| **node == view.primary);
    let resumed = resumed.or(best.as_ref()).filter(|_| goes_on).cloned();
    let promote = match ordered {
        Some(node) => Some(node),
        None if observation.cluster.automatic => best.clone(),
        None => resumed,
    };
    if promote.is_none()
        && let Some(loss) = consent::accepted_loss(observation, memory, view)
    {
        return with_loss(loss, &why, Some(failure));
    }
    let (phase, why) = match (&promote, &best) {
        (Some(_), _) => (Phase::FailingOver, why),
        (None, Some(could)) => (
            Phase::AwaitingManualFailover,
            format!(
                "{why}; failover.mode is Manual: restart {}, or annotate \
                 standby.dev/promote={}@{} to promote {}, which has every acknowledged write",
                view.primary.name, could.name, view.epoch, could.name
            ),
        ),
        (None, None) if starting(observation, memory, view, now) => (
            Phase::Starting,
            format!("{why}; a node that has every acknowledged write is being started"),
        ),
        (None, None) => {
            let names: Vec<&str> = view.complete.iter().map(|n| n.name.as_str()).collect();
            (
                Phase::FailoverBlocked,
                format!(
                    "{why}; nobody can be promoted: only {} have every acknowledged write, and \
                     none of them can take over now",
                    names.join(", ")
                ),
            )
        }
    };
    Situation {
        failure: Some(failure),
        promote,
        ..Situation::of(phase, why)
    }
}

/// What a promotion waits for although somebody could be promoted. An order ends no wait that guards writes: it may
/// be older than the failure, and is no consent to a loss.
fn waits(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    (failure, could): (&Failure, &[NodeId]),
    ordered: Option<&NodeId>,
    now: Micros,
) -> Option<Situation> {
    if could.is_empty() {
        return None;
    }
    unconfirmed(observation, memory, view, now)
        .or_else(|| outage::others_may_have_more(observation, memory, view, could, now))
        .or_else(|| held_back(observation, memory, failure, now).filter(|_| ordered.is_none()))
}

/// Whether a node that has everything is on its way, and has not been for long: all pods were deleted
/// at once, or a cluster wakes.
fn starting(observation: &Observation, memory: &Tracker, view: &View, now: Micros) -> bool {
    let limit = Micros::from_millis(limits::STARTING_MAX_MS);
    memory.primary_failed.held(now) < limit
        && view.complete.iter().any(|node| {
            let Some(facts) = observation.node(&node.name) else {
                return false;
            };
            let volume = facts.pvc.as_ref();
            let kept = volume.is_some_and(|claim| !claim.deleting && !claim.lost);
            let comes = facts.pod.as_ref().is_none_or(|pod| {
                let young = now.since(pod.since) < limit;
                young && pod.deleting_since.is_none() && !pod.finished && !pod.container.exited
            });
            // One that reports and cannot be promoted has another volume, or refuses.
            kept && comes && facts.live().is_none() && facts.host_away(now) == Micros(0)
        })
}

/// The node that a person ordered to be promoted in this epoch, if it can be.
fn ordered(observation: &Observation, view: &View, could: &[NodeId]) -> Option<NodeId> {
    let orders = &observation.cluster.requests;
    [&orders.promote, &orders.switchover]
        .into_iter()
        .flatten()
        .filter(|order| order.epoch == view.epoch)
        .find_map(|order| could.iter().find(|node| node.name == order.node))
        .cloned()
}

/// Right after its start an operator knows only what is recorded. If that was restored from a backup, the
/// nodes live by something later, and a failover in what is recorded would go astray until they say so
/// (V10): so all are given a moment to speak, a shorter one if some have confirmed the view.
fn unconfirmed(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    now: Micros,
) -> Option<Situation> {
    let unheard = hearing::unheard(observation, memory, view, now);
    if unheard.is_empty() {
        return None;
    }
    let confirmed = memory.confirmed_epoch == Some(view.epoch);
    let why = format!(
        "{} node has confirmed epoch {} since this operator took over: {} may still tell of a later one",
        if confirmed { "not every" } else { "no" },
        view.epoch,
        unheard.join(", ")
    );
    Some(Situation {
        wait_until: Some(hearing::time_to_speak(observation, memory, view)),
        ..Situation::of(Phase::Confirming, why)
    })
}

/// Failovers on suspicion follow each other ever more slowly once there have been as many as the limit
/// says: a network that comes and goes must not send the role around without end. What is proven is never
/// held back, and nobody has to do anything for it to go on.
fn held_back(
    observation: &Observation,
    memory: &Tracker,
    failure: &Failure,
    now: Micros,
) -> Option<Situation> {
    let limit = &observation.cluster.policy.limit;
    let count = memory.recent_suspicion_failovers(observation, now);
    let held = observation.cluster.automatic && failure.reason.is_suspicion();
    if !held || count < limit.count {
        return None;
    }
    let doublings = u32::try_from(count - limit.count + 1).unwrap_or(u32::MAX);
    let factor = 1_u64.checked_shl(doublings).unwrap_or(u64::MAX);
    let wait = Micros(
        observation
            .cluster
            .thresholds
            .silence_max
            .0
            .saturating_mul(factor),
    )
    .min(limit.within);
    if memory.primary_failed.held(now) >= wait {
        return None;
    }
    let why = format!(
        "there were {count} failovers on suspicion within {} s, so this one waits until the \
         suspicion has lasted {} s, or the end of the primary is proven",
        limit.within.as_millis() / 1_000,
        wait.as_millis() / 1_000
    );
    Some(Situation {
        wait_until: Some(wait),
        ..Situation::of(Phase::FailoverThrottled, why)
    })
}
