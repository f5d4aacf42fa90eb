//! Evaluates who has to act: the administrator (`Stalled`) or the operator (`Reconciling`).

use standby_api::reasons::{ConditionReason as Reason, Phase};
use standby_core::Micros;

use super::inputs::Inputs;
use super::problem::Aspect::{self, Stall};
use super::problem::{Problem, Problems, State};
use super::readiness::{fails_by_phase, primary_state_unknown};
use super::{refusals, site};
use crate::health::compatibility::mismatches;
use crate::health::writes::{self, Obstacle};
use crate::limits;
use crate::model::PhaseExt;
use crate::plan::{ManualAction, RolloutStep};
use crate::rules::rollout::trial::{self, Hold};
use crate::tracker::Impact;

/// What needs manual intervention, whether or not writes have stopped. The most urgent is first.
pub(super) fn stalls(inputs: Inputs<'_>) -> impl Iterator<Item = Problem> {
    let observation = inputs.observation;
    let link = site::link(observation).filter(|(_, link)| link.reason.needs_intervention());
    let expired = inputs.tracker.certificates.expired(Impact::Indirect);
    let rollback = Hold::after_any_rollback(&observation.cluster);
    [
        of_phase(inputs),
        mismatches(observation).next(),
        inputs.planned(Stall).next(),
        link.map(|(_, link)| Stall.problem(Reason::SiteLinkBroken, link.message)),
        refusals::stalling(inputs).map(|message| Stall.problem(Reason::ObjectRefused, message)),
        expired.map(|message| Stall.problem(Reason::CertificateExpired, message)),
        pending_finalizer(inputs),
        rollback.map(|hold| Stall.problem(Reason::RolledBack, hold.why())),
        trial::low_limit(observation).map(|limit| {
            let message = format!("the rolling update has stopped, because {}", limit.message);
            Stall.problem(limit.reason, message)
        }),
    ]
    .into_iter()
    .flatten()
}

/// Why the phase does not end by itself.
fn of_phase(inputs: Inputs<'_>) -> Option<Problem> {
    let plan = inputs.plan;
    let adopting_for = inputs.tracker.timers.adopting.elapsed(inputs.moment.now);
    let option = plan
        .options
        .first()
        .filter(|_| plan.phase.has_stable_primary());
    Some(if plan.phase.is_stalled() {
        Stall.problem(plan.phase, &plan.why)
    } else if primary_state_unknown(plan) {
        let problem = Stall.problem(Reason::PrimaryStateUnknown, &plan.why);
        problem.with_remedy("see .status.options")
    } else if let Some(option) = option {
        let (reason, cause) = match option.action {
            ManualAction::FreeCapacity => (Reason::Unschedulable, "a node is unschedulable"),
            _ => (
                Reason::PrimaryMissingCommitted,
                "every possible standby refuses the primary",
            ),
        };
        Stall.problem(
            reason,
            format!("{cause}: see .status.options; {}", plan.why),
        )
    } else if adopting_for >= Micros::from_millis(limits::ADOPT_MAX_MS) {
        let remedy = format!(
            "check the primary's log, as it has had {} ms",
            adopting_for.as_millis()
        );
        Stall
            .problem(Reason::NotAdopted, &plan.why)
            .with_remedy(remedy)
    } else {
        return None;
    })
}

/// Reports a node whose deleted pod or PVC has long been held by another controller's finalizer.
/// Nodes that never take over count only in a replica cluster, because a replica group never
/// affects its cluster (V12).
fn pending_finalizer(inputs: Inputs<'_>) -> Option<Problem> {
    let limit = Micros::from_millis(limits::FINALIZER_STALLS_AFTER_MS);
    let observation = inputs.observation;
    let is_replica = observation.cluster.sites.is_replica();
    let replicas = observation.replicas.iter().filter(|_| is_replica);
    for (name, facts) in observation.nodes.iter().chain(replicas) {
        if let Some(held) = &facts.held
            && inputs.moment.now.since(held.since) >= limit
        {
            let advice = "check the controller that owns it, or remove the finalizer";
            let problem = Stall.problem(Reason::FinalizerPending, format!("{name}: {held}"));
            return Some(problem.with_remedy(advice));
        }
    }
    None
}

/// `Reconciling`, which counts as a problem while the operator is changing the cluster.
pub(super) fn change(inputs: Inputs<'_>, problems: &Problems) -> State {
    let (observation, plan) = (inputs.observation, inputs.plan);
    let is_ready = !problems.has(Aspect::Readiness);
    if plan.withheld.is_some() {
        return State::holds(Reason::Paused, "standby.dev/paused is true");
    }
    if plan.phase == Phase::Healthy
        && let RolloutStep::Replace { why, .. }
        | RolloutStep::Waiting {
            on: Some(_), why, ..
        } = &plan.rollout
    {
        return State::fails(Reason::RollingUpdate, why);
    }
    if matches!(plan.phase, Phase::Healthy | Phase::Replica)
        && let Some(progress) = &plan.class_change
    {
        return State::fails(Reason::ReplacingVolumes, progress);
    }
    let is_settled = matches!(plan.phase, Phase::Healthy | Phase::Alone)
        && (is_ready || writes::obstacle(observation) == Some(Obstacle::Space));
    let is_idle = plan.deferred.is_empty()
        && plan
            .actions
            .iter()
            .all(|planned| planned.action.is_on_failover_path());
    let is_settled = is_settled || (plan.phase == Phase::Replica && is_ready && is_idle);
    if problems.has(Stall) || plan.phase == Phase::Hibernated || is_settled {
        return State::holds(Reason::Steady, "nothing is being changed");
    }
    fails_by_phase(plan)
}
