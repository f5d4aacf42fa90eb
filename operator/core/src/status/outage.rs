//! Describes an outage, which is stalled once it has made no progress for a minute.
//!
//! That decision knows no causes. The message repeats what the nodes and Kubernetes report, and a cause
//! that the operator recognizes only adds a remedy.

use standby_api::reasons::{ConditionReason as Reason, Phase};

use super::conditions::is_uncertain;
use super::inputs::Inputs;
use super::nodes::check_health;
use super::problem::Aspect::Stall;
use super::problem::{Problems, State};
use super::shortage::{self, Remedy};
use crate::health::writes::{self, Obstacle};

/// Adds the problems of a stalled outage, or else says what `Stalled` is waiting for.
pub(super) fn report(inputs: Inputs<'_>, writes: &State, problems: &mut Problems) {
    let mut wait_for = |message: &str| {
        let normal = (Reason::Progressing, message.to_owned());
        problems.normal.insert(Stall, normal);
    };
    let (summary, now) = (&writes.message, inputs.moment.now);
    if is_uncertain(writes.reason) {
        return wait_for(summary);
    }
    let Some(outage) = inputs.tracker.outage.as_ref().filter(|_| !writes.works) else {
        return wait_for("no manual intervention is needed");
    };
    // The planner's explanation may quote a node.
    let causes = causes(inputs).filter(|(_, cause)| !summary.contains(cause));
    let causes = causes.map(|(name, cause)| format!("{name}: {cause}"));
    let shortage = shortage::witness(inputs).and_then(|report| shortage::remedy(inputs, report));
    // Nothing can make room that the spec does not grant, so there is no need to wait.
    if !outage.is_stalled(now) && !matches!(shortage, Some(Remedy::EditSpec(_))) {
        let state = Vec::from_iter([summary.clone()].into_iter().chain(causes)).join("; ");
        return wait_for(outage.recent_progress(now).unwrap_or(&state));
    }
    let (reason, mut remedies) = remedies(inputs, writes.reason);
    if inputs.plan.withheld.is_some() {
        remedies.insert(0, "the cluster is paused".to_owned());
    }
    let mut problem = Stall.problem(reason, summary);
    problem.remedy = (!remedies.is_empty()).then(|| remedies.join("; "));
    // A long message is cut off, so the remedies come first.
    problems.list.push(problem);
    problems
        .list
        .extend(causes.map(|cause| Stall.problem(reason, cause)));
}

/// What is wrong with each node, apart from a shortage that `Available` has named.
fn causes(inputs: Inputs<'_>) -> impl Iterator<Item = (&String, String)> {
    let observation = inputs.observation;
    let is_full = writes::obstacle(observation) == Some(Obstacle::Space);
    let primary = observation.view().map(|view| &view.primary.name);
    let nodes = observation.nodes.iter();
    nodes
        .filter(move |(name, _)| !is_full || Some(*name) != primary)
        .filter_map(move |(name, facts)| Some((name, check_health(inputs, name, facts).err()?)))
}

/// The reason for `Stalled`, and the remedies that the message of `Available` lacks.
fn remedies(inputs: Inputs<'_>, reason: Reason) -> (Reason, Vec<String>) {
    let observation = inputs.observation;
    if inputs.plan.phase == Phase::Surveying {
        let remedy = "correct what `kubectl describe pod` reports, or see .status.options";
        return (reason, vec![remedy.to_owned()]);
    }
    if inputs.plan.phase == Phase::AwaitingNodes {
        let remedy = "correct the spec, or what `kubectl describe pod` reports";
        return (Reason::NodesNotHealthy, vec![remedy.to_owned()]);
    }
    let lacks_standby = inputs.tracker.timers.standby_missing.started_at().is_some()
        || reason == Reason::SynchronousNodeFailed;
    let is_full = writes::obstacle(observation) == Some(Obstacle::Space);
    // An update that raises a limit ends with a switchover, which needs a standby with disk space.
    let needs_successor = is_full && reason != Reason::DiskFull;
    let Some(view) = (observation.view()).filter(|_| lacks_standby || needs_successor) else {
        return (reason, Vec::new());
    };
    let mut remedies = Vec::new();
    let mut missing = Vec::new();
    let followers = observation.nodes.iter();
    for (name, facts) in followers.filter(|(name, _)| **name != view.primary.name) {
        let full = facts.live().filter(|report| report.disk_full);
        match full.and_then(|report| shortage::remedy(inputs, report)) {
            Some(remedy) => remedies.push(format!("{name} needs space: {}", remedy.text())),
            None if !lacks_standby => {}
            None if observation.is_fenced(name) => remedies.push(format!("unfence {name}")),
            None => missing.push(name.as_str()),
        }
    }
    if !missing.is_empty() {
        remedies.push(format!(
            "bring back {}, or add a node",
            missing.join(" or ")
        ));
    }
    let reason = if is_full {
        reason
    } else {
        Reason::NoSynchronousNode
    };
    (reason, remedies)
}
