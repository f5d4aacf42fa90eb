//! Reports a new cluster's missing Secret as `Reconciling`. A Secret is often issued together with the
//! cluster, and Helm and Flux take `Stalled` for a final failure.

use standby_api::reasons::{ConditionReason as Reason, Phase, SiteReason};

use super::inputs::Inputs;
use super::problem::{Aspect, Problem, Problems, State};
use super::site;
use crate::model::Observation;
use crate::plan::Plan;
use crate::tracker::Writer;

/// Waits for the objects that the pods mount, and for the Secret of `spec.replicaOf`.
pub(super) fn report(inputs: Inputs<'_>, problems: &mut Problems) {
    let observation = inputs.observation;
    if !is_tolerated(observation, inputs.plan) {
        return;
    }
    if let Some((_, link)) = site::link(observation)
        && link.reason == SiteReason::SecretMissing
    {
        wait(problems, Reason::SiteLinkBroken, &link.message);
    }
    if let Some(refusal) = inputs.tracker.refusals.get(Writer::UserObjects) {
        wait(problems, Reason::ObjectRefused, &refusal.message);
    }
}

/// Whether the cluster would start by itself if a missing Secret came now, and is still worth the wait.
pub(crate) fn is_tolerated(observation: &Observation, plan: &Plan) -> bool {
    let start = &observation.cluster.start;
    plan.withheld.is_none() && start.tolerates_late_secrets(observation.wall)
}

/// Turns the stall with this reason and message, and the outage that it causes, into a wait.
pub(crate) fn wait(problems: &mut Problems, reason: Reason, message: &str) {
    let outages = [Reason::NodesNotHealthy, Reason::Phase(Phase::Surveying)];
    let is_explained = |problem: &Problem| {
        outages.contains(&problem.reason)
            || (problem.reason == reason && problem.message == message)
    };
    let stays = |problem: &Problem| problem.impact != Aspect::Stall || !is_explained(problem);
    problems.list.retain(stays);
    if !problems.has(Aspect::Stall) {
        let message = format!("the new cluster is waiting: {message}");
        problems.set(Aspect::Stall, State::holds(Reason::Progressing, &message));
        problems.set(Aspect::Change, State::fails(reason, message));
    }
}
