//! Starts and stops the tracker's timers to match the assessed situation.

use standby_api::reasons::{Fault, Phase};
use standby_core::{Micros, View};

use crate::assess::{Situation, failover};
use crate::model::{LinkState, NodeReport, Observation};
use crate::rules::rollout::{self, RolloutStep};
use crate::rules::{Context, slow_nodes, sync_standby};
use crate::tracker::{BlockedRollout, Failover, Tracker};

pub(super) fn update(
    tracker: &mut Tracker,
    observation: &Observation,
    situation: &Situation,
    now: Micros,
) {
    let Some(view) = observation.view() else {
        return;
    };
    let ctx = Context::new(observation, tracker, now);
    let phase = situation.phase;
    let failure = situation.failure.as_ref();
    let healthy = matches!(
        phase,
        Phase::Healthy | Phase::PreparingSwitchover | Phase::SwitchingOver
    );
    let disrupted = failure.is_some()
        || situation.primary_stepped_down
        || matches!(phase, Phase::Suspected | Phase::SwitchingOver);
    let adopting = situation.primary_adopting || phase == Phase::Adopting;
    let better_standby = sync_standby::swap_for_better_standby(ctx, view).is_some();
    let awaiting_longer_log =
        failure.is_some_and(|failure| failover::is_awaiting_longer_log(ctx, view, failure));

    tracker.slow_moves.needs_api_check = phase == Phase::Healthy
        && tracker.slow_moves.api_responds(now).is_none()
        && slow_nodes::due_move(ctx, view).is_some();
    if situation.slow_move.is_some() {
        tracker.slow_moves.started.clone_from(&situation.slow_move);
    }

    if phase == Phase::Hibernated {
        tracker.hibernated_epoch = Some(view.epoch);
    }

    let timers = &mut tracker.timers;
    for (timer, holds) in [
        (&mut timers.healthy, healthy),
        (&mut timers.better_standby, better_standby),
        (&mut timers.suspicion, situation.suspicion.is_some()),
        (&mut timers.primary_disrupted, disrupted),
        (&mut timers.primary_failed, failure.is_some()),
        (&mut timers.awaiting_longer_log, awaiting_longer_log),
        (&mut timers.standby_missing, situation.standby_missing),
        (&mut timers.stepped_down, situation.primary_stepped_down),
        (&mut timers.adopting, adopting),
    ] {
        timer.update(holds, view.epoch, now);
    }
    track_blocked_rollout(tracker, observation, now);
    track_failover(tracker, observation, situation, view, now);
}

fn track_blocked_rollout(tracker: &mut Tracker, observation: &Observation, now: Micros) {
    let previous = tracker.rollout_blocked_on.take();
    if let RolloutStep::Waiting { on: Some(node), .. } = rollout::next_step(observation) {
        let unchanged = previous.filter(|blocked| blocked.node == node);
        let mut blocked = unchanged.unwrap_or_else(|| BlockedRollout::new(node, now));
        blocked.observe(observation, now);
        tracker.rollout_blocked_on = Some(blocked);
    }
}

fn track_failover(
    tracker: &mut Tracker,
    observation: &Observation,
    situation: &Situation,
    view: &View,
    now: Micros,
) {
    let (Phase::FailingOver | Phase::SwitchingOver, Some(target)) =
        (situation.phase, &situation.next_primary)
    else {
        return;
    };
    let (reason, why) = match &situation.failure {
        Some(failure) => match situation.planned_stop(tracker, view) {
            Some(why) => (Fault::Switchover, why.to_owned()),
            None => (failure.fault, failure.why.clone()),
        },
        None => match &tracker.slow_moves.started {
            Some(slow) if slow.epoch == view.epoch && slow.old == view.primary => {
                (Fault::Switchover, slow.why.clone())
            }
            _ => (Fault::Switchover, situation.why.clone()),
        },
    };
    let timers = &tracker.timers;
    let noticed = timers.primary_disrupted.started_at().unwrap_or(now);
    let detected = timers.primary_failed.started_at().unwrap_or(now);
    let outage = match situation.failure {
        Some(_) => reported_outage(observation, view, now).unwrap_or(now.since(noticed)),
        None => timers.stepped_down.elapsed(now),
    };
    tracker.failover_decided(Failover {
        from: view.epoch,
        reason,
        why,
        old: view.primary.name.clone(),
        new: target.name.clone(),
        noticed,
        detected,
        outage_before: outage.since(now.since(detected)),
        recorded: None,
        promoted: None,
        published: None,
        synchronous: None,
    });
}

/// How long no write can have been acknowledged in `view`, according to the nodes' own clocks.
fn reported_outage(observation: &Observation, view: &View, now: Micros) -> Option<Micros> {
    let reported = |report: &NodeReport| {
        let at_standby = report.link.map(|link| match link.state {
            LinkState::Silent | LinkState::Refused => link.silent.plus(link.commits_stuck),
            LinkState::Up | LinkState::NotPrimary | LinkState::Unknown => link.commits_stuck,
        });
        let at_primary = report.stall.as_ref().map(|stall| stall.waiting);
        let span = at_standby.max(at_primary).filter(|span| span.0 > 0)?;
        Some(span.plus(now.since(report.at)))
    };
    let nodes = view.synchronous.iter().chain([&view.primary]);
    nodes
        .filter_map(|node| reported(observation.live(node)?))
        .max()
}
