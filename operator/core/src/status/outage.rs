//! Decides whether an outage is stalled: it is after a minute, unless something is advancing.
//!
//! That decision knows no causes. The message repeats what the nodes and Kubernetes report, and a cause
//! that the operator recognizes only adds a remedy.

use standby_api::reasons::{ConditionReason as Reason, Phase};
use standby_core::Micros;

use super::inputs::Inputs;
use super::nodes::check_health;
use super::shortage::{self, Remedy};
use crate::health::writes::{self, Obstacle};
use crate::limits;
use crate::model::{NodeFacts, NodeReport};
use crate::tracker::Outage;

/// What `Stalled` says about an outage.
pub(super) enum Verdict {
    /// It is advancing or has only just begun, as the message says.
    Waiting(String),
    /// The reason, and the sentences of the message.
    Stalled(Reason, Vec<String>),
}

/// Evaluates the outage, if there is one. `reason` and `summary` are those of `Available`.
pub(super) fn verdict(inputs: Inputs<'_>, reason: Reason, summary: &str) -> Option<Verdict> {
    let outage = inputs.tracker.outage.as_ref()?;
    let shortage = shortage::witness(inputs).and_then(|report| shortage::remedy(inputs, report));
    // Nothing can make room that the spec does not grant, so there is no need to wait.
    let needs_edit = matches!(shortage, Some(Remedy::EditSpec(_)));
    if let Some(progress) = progress(inputs, outage).filter(|_| !needs_edit) {
        return Some(Verdict::Waiting(progress));
    }
    let mut sentences = vec![summary.to_owned()];
    let (reason, remedies) = remedies(inputs, reason);
    let causes = causes(inputs).filter(|(_, cause)| !summary.contains(cause));
    let causes = causes.map(|(name, cause)| format!("{name}: {cause}"));
    let is_young = outage.idle(inputs.moment.now) < Micros::from_millis(limits::OUTAGE_IDLE_MS);
    if is_young && !needs_edit {
        sentences.extend(causes);
        return Some(Verdict::Waiting(sentences.join("; ")));
    }
    // A long message is cut off, so the remedies come first.
    let is_paused = inputs.plan.withheld.is_some();
    sentences.extend(is_paused.then(|| "the cluster is paused".to_owned()));
    sentences.extend(remedies.into_iter().chain(causes));
    Some(Verdict::Stalled(reason, sentences))
}

/// Names what is advancing, if anything is.
fn progress(inputs: Inputs<'_>, outage: &Outage) -> Option<String> {
    let now = inputs.moment.now;
    if let Some(progress) = outage.recent_progress(now) {
        return Some(progress.to_owned());
    }
    let mut nodes = inputs.observation.nodes.iter();
    if let Some((name, _)) = nodes.find(|(name, facts)| {
        facts.live().is_some_and(NodeReport::needs_larger_volume) && inputs.plan.expands(name)
    }) {
        return Some(format!("the volume of {name} is being expanded"));
    }
    // A start shows no figures, and each new pod would begin another, so all share one timeout.
    let limit = Micros::from_millis(limits::POD_STUCK_MS);
    let is_new = |facts: &NodeFacts| {
        let created_at = facts.pod.as_ref().and_then(|pod| pod.created_at);
        let age = created_at.map(|at| inputs.moment.wall.duration_since(at));
        age.is_none_or(|age| age.as_micros() < i128::from(limit.0))
    };
    let mut nodes = inputs.observation.nodes.iter();
    let starting = nodes.find(|(_, facts)| facts.is_starting(now) && is_new(facts));
    let (name, _) = starting.filter(|_| outage.idle(now) < limit)?;
    Some(format!("{name} is starting"))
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
