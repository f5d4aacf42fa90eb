//! What to do in each state: views, orders to nodes, the read-write address.

use std::collections::BTreeSet;

use standby_api::DataLoss;
use standby_core::{Epoch, Micros, NodeId, View};

use super::consent::{self, AcceptedLoss};
use super::{Action, Phase, Plan, Precondition, Situation, establish, hearing, hibernation};
use crate::judge;
use crate::limits;
use crate::memory::Tracker;
use crate::observe::Observation;

/// Plans the hot part: everything that moves the view.
pub(super) fn hot(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    now: Micros,
    plan: &mut Plan,
) {
    if let Some(view) = observation.view() {
        step_with_view(observation, memory, situation, view, now, plan);
    } else {
        step_without_view(observation, memory, situation, plan);
    }
    if let Some(why) = &situation.suspicion {
        let limit = Micros::from_millis(limits::SUSPICION_TOLD_MS);
        let held = memory.suspicion.held(now);
        plan.look_when(held, limit);
        if held >= limit {
            plan.tell("Suspicion", true, why.clone());
        }
    }
    if let Some(why) = doubted_from_outside(observation) {
        plan.tell("PrimaryDoubted", true, why);
    }
    if situation.phase.is_stalled() {
        plan.tell("ActionNeeded", true, situation.why.clone());
    }
}

/// What is told of a node that refuses the primary and is not complete: its volume is where lost writes can be found.
fn doubted_from_outside(observation: &Observation) -> Option<String> {
    let view = observation.view()?;
    let report = judge::outside_doubters(observation, view).next()?;
    Some(format!(
        "{} refuses {}: {}; acknowledged writes may be lost, keep the volume of {}",
        report.node.name, view.primary.name, report.refusal, report.node.name
    ))
}

fn step_without_view(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    plan: &mut Plan,
) {
    match situation.phase {
        Phase::FirstView => {
            if let Some(primary) = &situation.promote {
                let next = View::first(observation.cluster.id.clone(), primary.clone())
                    .led_by(run_of(observation, primary));
                record(plan, next, Precondition::NoView, &situation.why);
                plan.tell(
                    "FirstView",
                    false,
                    format!("{} becomes primary", primary.name),
                );
            }
        }
        Phase::Recovering => recover(observation, memory, situation, None, plan),
        Phase::Deleting | Phase::ViewUnknown => {}
        Phase::Hibernating | Phase::Hibernated => {
            plan.act(Action::WithdrawEndpoint, &situation.why)
        }
        _ => {
            push(
                plan,
                BTreeSet::new(),
                false,
                "nodes need to know where their peers are",
            );
            // A primary that works goes on in the view it adopted, whatever became of the object.
            if situation.phase != Phase::RecoveryBlocked {
                plan.act(Action::WithdrawEndpoint, "no view is recorded");
            }
        }
    }
}

fn step_with_view(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    view: &View,
    now: Micros,
    plan: &mut Plan,
) {
    match situation.phase {
        Phase::Recovering => return recover(observation, memory, situation, Some(view), plan),
        Phase::FailingOver => return promote(observation, situation, view, plan),
        Phase::SwitchingOver => {
            if situation.promote.is_some() {
                return promote(observation, situation, view, plan);
            }
            if situation.stepped_down.is_some() {
                let limit = Micros::from_millis(limits::DRAIN_MAX_MS);
                plan.look_when(memory.stepped_down.held(now), limit);
            } else {
                relieve(memory, situation, view, now, plan);
            }
        }
        Phase::Establishing
        | Phase::ReplacingSynchronous
        | Phase::Alone
        | Phase::PreparingSwitchover
            if establish::establish(observation, memory, situation, view, now, plan) =>
        {
            return;
        }
        Phase::Confirming => {
            if let Some(limit) = situation.wait_until {
                plan.look_when(memory.in_epoch.held(now), limit);
            }
        }
        Phase::Starting => {
            if let Some(limit) = situation.wait_until {
                plan.look_when(memory.copy_missed.held(now), limit);
            }
        }
        Phase::FailoverThrottled => {
            plan.tell("FailoverHeldBack", true, situation.why.clone());
            if let Some(limit) = situation.wait_until {
                plan.look_when(memory.primary_failed.held(now), limit);
            }
        }
        Phase::Hibernating | Phase::Hibernated => {
            return hibernation::step(memory, situation, view, now, plan);
        }
        Phase::DroppingPendingStandby if establish::renew(observation, situation, view, plan) => {
            return;
        }
        Phase::Deleting | Phase::RecoveryBlocked => return,
        _ => {}
    }
    let awaited = establish::awaited(observation, situation, view);
    let why = match situation.phase {
        Phase::Establishing | Phase::ReplacingSynchronous | Phase::Alone if awaited.is_empty() => {
            "every node must know the recorded view; nobody can be waited for yet"
        }
        _ => "every node must know the recorded view",
    };
    tell(observation, memory, view, now, (awaited, why), plan);
    announce(observation, memory, situation, view, now, plan);
    if situation.phase == Phase::Adopting {
        let limit = Micros::from_millis(limits::ADOPT_MAX_MS);
        plan.look_when(memory.adopting.held(now), limit);
    }
}

/// Tells the primary to step down (V8), a moment after the view has changed: what its next primary granted in the epoch
/// before must have run out (V5), and that is better waited for while writes go on.
fn relieve(memory: &Tracker, situation: &Situation, view: &View, now: Micros, plan: &mut Plan) {
    let limit = Micros::from_millis(limits::LEASES_OVER_MS);
    let held = memory.in_epoch.held(now);
    if held < limit {
        return plan.look_when(held, limit);
    }
    let (node, why) = (view.primary.name.clone(), &situation.why);
    plan.tell("Switchover", false, format!("{node} is relieved: {why}"));
    let epoch = view.epoch;
    plan.act(Action::StepDown { node, epoch }, why.clone());
}

/// Tells every node the recorded view, once one has confirmed it or none may still tell of a later one.
fn tell(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    now: Micros,
    (awaited, why): (BTreeSet<NodeId>, &str),
    plan: &mut Plan,
) {
    let heard = hearing::unheard(observation, memory, view, now).is_empty();
    if heard || memory.confirmed_epoch == Some(view.epoch) {
        let previous_stopped = memory.previous_stopped(observation, view);
        push(plan, awaited, previous_stopped, why);
    }
}

pub(super) fn record(plan: &mut Plan, next: View, precondition: Precondition, why: &str) {
    // The last look before it leaves the core: a breach would lose acknowledged writes.
    let checked = super::check_record(&precondition, &next);
    assert!(checked.is_ok(), "a planned view breaks a rule: {checked:?}");
    plan.act(Action::RecordView { next, precondition }, why);
}

/// The run of its process that `node` tells of: no other may lead what is recorded now (V3).
fn run_of<'a>(observation: &'a Observation, node: &NodeId) -> &'a str {
    observation
        .live(node)
        .map_or("", |report| report.run.as_str())
}

fn push(plan: &mut Plan, await_nodes: BTreeSet<NodeId>, previous_stopped: bool, why: &str) {
    plan.act(
        Action::PushView {
            await_nodes,
            previous_stopped,
        },
        why,
    );
}

fn recover(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    recorded: Option<&View>,
    plan: &mut Plan,
) {
    let (Some((highest, recovery)), Some(primary)) = (&situation.recover, &situation.promote)
    else {
        return;
    };
    let mut next = highest
        .promote(primary.clone())
        .led_by(run_of(observation, primary));
    if !highest.complete.contains(primary) {
        next.complete = BTreeSet::from([primary.clone()]);
    }
    let consent = recovery.approval.as_ref();
    if consent.is_some() {
        next.epoch = Epoch(
            highest
                .epoch
                .0
                .saturating_add(limits::RECOVERY_EPOCH_MARGIN),
        );
    }
    let kept = consent.map(|consent| consent::recovered(observation, memory, consent, &next));
    let precondition = Precondition::Recovery {
        recorded: recorded.cloned(),
        recovery: recovery.clone(),
        record: kept,
    };
    plan.tell("ViewRecovered", true, format!("{}: {next}", situation.why));
    record(plan, next, precondition, &situation.why);
}

fn promote(observation: &Observation, situation: &Situation, view: &View, plan: &mut Plan) {
    let Some(target) = &situation.promote else {
        return;
    };
    if let Some(loss) = &situation.loss {
        return promote_with_loss(observation, loss, situation, view, plan);
    }
    let mut next = view
        .promote(target.clone())
        .led_by(run_of(observation, target));
    let whole: BTreeSet<NodeId> = judge::doubters(observation, view)
        .map(|report| report.node.clone())
        .collect();
    if whole.contains(target) {
        // The others may lack what these know to be committed (V11).
        next.complete = whole;
    }
    let old = &view.primary.name;
    let text = if *target == view.primary {
        format!(
            "{old} goes on as primary in epoch {}: {}",
            next.epoch, situation.why
        )
    } else {
        format!(
            "{} takes over from {old} in epoch {}: {}",
            target.name, next.epoch, situation.why
        )
    };
    let planned = situation.failure.is_none();
    plan.tell(
        if planned { "Switchover" } else { "Failover" },
        !planned,
        text,
    );
    record(plan, next, Precondition::View(view.clone()), &situation.why);
}

/// Promotes a node that may lack acknowledged writes, as a person consented to.
fn promote_with_loss(
    observation: &Observation,
    loss: &AcceptedLoss,
    situation: &Situation,
    view: &View,
    plan: &mut Plan,
) {
    // As it is recorded: what was given up stands beside the view.
    let next = view
        .promote_with_loss(loss.node.clone(), loss.up_to())
        .led_by(run_of(observation, &loss.node))
        .without_loss();
    let DataLoss {
        node,
        from,
        by,
        why,
        ..
    } = &loss.record;
    plan.tell(
        "DataLossAccepted",
        true,
        format!(
            "{node} takes over from {} in epoch {} and may lack what was acknowledged after entry \
             {from}, up to entry {}: accepted by {by}: {why}",
            view.primary.name,
            next.epoch,
            loss.up_to()
        ),
    );
    let precondition = Precondition::DataLoss {
        view: view.clone(),
        record: loss.record.clone(),
    };
    record(plan, next, precondition, &situation.why);
}

/// The read-write address: the recorded primary's, as soon as it is recorded (after a planned move, as soon
/// as it serves), or nobody's when it has failed and nobody can be promoted. Otherwise it is left alone: a second change within a second
/// takes up to a second to reach the hosts.
fn announce(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    view: &View,
    now: Micros,
    plan: &mut Plan,
) {
    if matches!(
        situation.phase,
        Phase::FailoverBlocked
            | Phase::AwaitingManualFailover
            | Phase::PrimaryFenced
            | Phase::Starting
    ) {
        let failed = memory.primary_failed.held(now);
        let held = failed.max(memory.stepped_down.held(now));
        let limit = Micros::from_millis(limits::BLOCKED_BEFORE_WITHDRAWN_MS);
        if held < limit {
            plan.look_when(held, limit);
            return;
        }
        let why = "the primary has failed and nobody can be promoted: refuse connections at once";
        plan.act(Action::WithdrawEndpoint, why);
        return;
    }
    if memory.is_taking_over(observation, now) {
        return plan.look_again(Micros::from_millis(limits::REPLAN_MIN_MS));
    }
    let node = &view.primary.name;
    let address = observation
        .node(node)
        .and_then(|facts| facts.pod.as_ref())
        .and_then(|pod| pod.ip.clone());
    if let Some(address) = address {
        let why = format!("{node} is primary in epoch {}", view.epoch);
        plan.act(
            Action::PublishEndpoint {
                node: node.clone(),
                address,
            },
            why,
        );
    }
}
