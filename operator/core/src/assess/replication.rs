//! Assesses a cluster whose primary is healthy: the state of its standby, and any switchover that
//! is wanted.

use standby_api::reasons::Phase;
use standby_core::{NodeId, View};

use super::situation::Situation;
use super::standby_targets;
use crate::health::standby::{self, StandbyHealth};
use crate::limits;
use crate::model::{NodeReport, NodeRole, Observation, join_names};
use crate::rules::switchover::{self, Readiness, Trigger};
use crate::rules::sync_standby::{self, Swap};
use crate::rules::{Context, rollout, slow_nodes};
use crate::tracker::Role;

pub(super) fn assess(ctx: Context<'_>, view: &View) -> Situation {
    let observation = ctx.observation;
    let Some(primary) = observation.live(&view.primary) else {
        return Situation::new(Phase::Adopting, "the primary has not reported");
    };
    let current = assess_durability(observation, view, primary);
    let Some(wanted) = switchover::wanted(ctx, view) else {
        return improve_standbys(ctx, view, primary, current);
    };
    let is_healthy = current.phase == Phase::Healthy;
    // A fenced primary steps down even without a successor, unless a node is about to become one.
    let must_step_down = || {
        wanted.trigger == Trigger::Fenced
            && standby_targets::targets(observation, &current, view, primary).is_empty()
    };
    let situation = match switchover::readiness(ctx, view, primary, &wanted, is_healthy) {
        Readiness::Ready => Situation {
            slow_move: slow_nodes::current_move(ctx, view, Role::Primary)
                .filter(|_| wanted.trigger == Trigger::Slow),
            ..Situation::new(Phase::SwitchingOver, wanted.why)
        },
        Readiness::NeedsStandby(target) => Situation {
            phase: Phase::PreparingSwitchover,
            why: format!(
                "{}; {} must become the synchronous standby first",
                wanted.why, target.name
            ),
            next_standby: Some(target),
            ..current
        },
        Readiness::Blocked(_) if must_step_down() => {
            let why = format!("{}, and no node can take over: writes stop", wanted.why);
            Situation::new(Phase::SwitchingOver, why)
        }
        // The obstacle is reported with the request or rollout that wants the switchover.
        Readiness::Blocked(_) if wanted.trigger.can_wait() => {
            improve_standbys(ctx, view, primary, current)
        }
        Readiness::Blocked(obstacle) => {
            let note = format!("{}, but {obstacle}", wanted.why);
            Situation {
                why: format!("{}; {note}", current.why),
                suspicion: Some(note),
                ..current
            }
        }
    };
    Situation {
        switchover_wanted: true,
        ..situation
    }
}

/// Changes the standbys of a healthy cluster, if that makes it faster or safer.
fn improve_standbys(
    ctx: Context<'_>,
    view: &View,
    primary: &NodeReport,
    current: Situation,
) -> Situation {
    let observation = ctx.observation;
    if current.phase != Phase::Healthy || observation.cluster.requests.paused {
        return current;
    }
    adjust_standby_count(observation, view, primary, &current)
        .or_else(|| swap_slow_standby(ctx, view))
        .or_else(|| swap_working_standby(ctx, view))
        .unwrap_or(current)
}

/// Approaches `spec.synchronousStandbys`. A shortfall that no node can fill leaves the phase as it is.
fn adjust_standby_count(
    observation: &Observation,
    view: &View,
    primary: &NodeReport,
    current: &Situation,
) -> Option<Situation> {
    if let Some(old) = sync_standby::dispensable_damaged_standby(observation, view) {
        let why = format!("{} has damaged files", old.name);
        return Some(Situation {
            standbys_to_replace: vec![old.clone()],
            ..Situation::new(Phase::ReplacingSynchronous, why)
        });
    }
    let count = view.synchronous.len();
    let wanted = observation.cluster.synchronous_standbys;
    let has_target = || !standby_targets::targets(observation, current, view, primary).is_empty();
    (count > wanted || (count < wanted && has_target())).then(|| {
        let why = format!("spec.synchronousStandbys is {wanted}, and the view has {count}");
        Situation::new(Phase::ReplacingSynchronous, why)
    })
}

fn swap_slow_standby(ctx: Context<'_>, view: &View) -> Option<Situation> {
    let swap = slow_nodes::current_move(ctx, view, Role::Standby)?;
    Some(Situation {
        slow_move: Some(swap.clone()),
        ..swapping(swap.old, swap.new, swap.why)
    })
}

/// A standby with a full or damaged disk is replaced at once. One that shares a host or zone with
/// the primary, as happens after an outage, or that has holes in its history, is replaced only after
/// the alternative has stayed caught up for a long time. A flapping node would interrupt writes each
/// time.
fn swap_working_standby(ctx: Context<'_>, view: &View) -> Option<Situation> {
    let timer = ctx.tracker.timers.better_standby;
    let is_due = ctx.has_lasted(timer, limits::BETTER_ISOLATION_AFTER_MS);
    let Swap {
        old,
        new,
        advantage,
    } = sync_standby::swap_for_sound_disk(ctx.observation, view)
        .or_else(|| is_due.then(|| sync_standby::swap_for_better_standby(ctx, view))?)?;
    let why = format!("{} {advantage} than {} and replaces it", new.name, old.name);
    Some(swapping(old, new, why))
}

fn swapping(old: NodeId, new: NodeId, why: String) -> Situation {
    Situation {
        standbys_to_replace: vec![old],
        next_standby: Some(new),
        ..Situation::new(Phase::ReplacingSynchronous, why)
    }
}

/// Assesses the nodes that the primary waits for before it acknowledges a write.
fn assess_durability(observation: &Observation, view: &View, primary: &NodeReport) -> Situation {
    debug_assert_eq!(primary.role, NodeRole::Primary);
    if !view.can_acknowledge() {
        let why = format!("epoch {} has no synchronous node yet", view.epoch);
        return Situation {
            standby_missing: true,
            ..Situation::new(Phase::Establishing, why)
        };
    }
    if !view.alone {
        return assess_standbys(observation, view, primary);
    }
    match sync_standby::failing_pending_standby(observation, view, primary) {
        Some(why) => Situation::new(Phase::DroppingPendingStandby, why),
        None => Situation::new(
            Phase::Alone,
            format!("{} acknowledges writes alone", view.primary.name),
        ),
    }
}

fn assess_standbys(observation: &Observation, view: &View, primary: &NodeReport) -> Situation {
    let mut reasons = Vec::new();
    let mut standbys_to_replace = Vec::new();
    let mut standby_missing = false;
    let mut suspicion = None;
    for node in &view.synchronous {
        let reason_to_replace = match standby::evaluate(observation, primary, node) {
            StandbyHealth::Healthy => rollout::standby_leaving_reason(observation, &node.name),
            StandbyHealth::Silent { why }
                if !sync_standby::has_replacement(observation, view, primary, node) =>
            {
                suspicion = Some(why);
                None
            }
            StandbyHealth::Suspected { why } => {
                suspicion = Some(why);
                None
            }
            StandbyHealth::Silent { why } | StandbyHealth::Failed { why } => {
                standby_missing = true;
                Some(why)
            }
        };
        if let Some(why) = reason_to_replace {
            reasons.push(why);
            standbys_to_replace.push(node.clone());
        }
    }
    // A leaving standby still acknowledges, so in that case only the pending standby blocks writes.
    let situation = if !standby_missing
        && let Some(why) = sync_standby::failing_pending_standby(observation, view, primary)
    {
        Situation::new(Phase::DroppingPendingStandby, why)
    } else if !standbys_to_replace.is_empty() {
        Situation {
            standby_missing,
            standbys_to_replace,
            ..Situation::new(Phase::ReplacingSynchronous, reasons.join("; "))
        }
    } else {
        let mut why = format!(
            "{} replicates synchronously to {}",
            view.primary.name,
            join_names(&view.synchronous, ", ")
        );
        if let Some(suspicion) = &suspicion {
            why = format!("{why}; {suspicion}");
        }
        Situation::new(Phase::Healthy, why)
    };
    Situation {
        suspicion,
        ..situation
    }
}
