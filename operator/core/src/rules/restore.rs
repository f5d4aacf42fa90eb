//! The start of a cluster on new volumes. A pod of its own fills the first node's volume before any node
//! runs, and only a node with that data may lead the first view. The others then become complete as any
//! new node does (V4).

use standby_core::{Epoch, Index};

use super::{Context, start};
use crate::model::{
    Exit, NodeFacts, NodeReport, Observation, PvcFacts, Recorded, Start, StartVerdict,
};
use crate::resources::backup::Task;
use crate::spec::requests::{Candidate, StartChoice};

/// The node to restore into, if the cluster starts with a restore.
pub(crate) fn first_node<'a>(observation: &'a Observation, start: &Start) -> Option<&'a str> {
    let first = observation.cluster.wanted.first()?;
    start.needs_restore().then_some(first)
}

/// The PVC to fill, once it exists and records what it is filled from.
pub(crate) fn target_pvc<'a>(observation: &'a Observation, start: &Start) -> Option<&'a PvcFacts> {
    let facts = observation.node(first_node(observation, start)?)?;
    let pvc = facts
        .pvc
        .as_ref()
        .filter(|pvc| pvc.is_usable() && facts.pvc_created_for_cluster)?;
    let decision = pvc
        .record
        .as_ref()
        .and_then(|record| record.decision.as_ref());
    let wanted = start
        .record
        .as_ref()
        .and_then(|record| record.decision.as_ref());
    (pvc.cluster_id.is_none() || decision == wanted).then_some(pvc)
}

/// The node whose volume must be filled before the nodes start, if that is still to be done.
pub(crate) fn awaiting_data<'a>(observation: &'a Observation, start: &Start) -> Option<&'a str> {
    let name = first_node(observation, start)?;
    let is_filled = target_pvc(observation, start).is_some_and(|pvc| {
        let pod = observation.cluster.start.pods.get(&Task::Restore);
        let pod = pod.filter(|pod| pod.subject.as_ref() == Some(&pvc.uid));
        pod.is_some_and(|pod| pod.exit.iter().any(Exit::has_restored))
            || observation.live_by_name(name).is_some_and(has_data)
    });
    (!is_filled).then_some(name)
}

/// Whether a restore was begun on the node's PVC for another candidate than the one that holds now. The
/// record proves that no cluster has started on it.
pub(crate) fn is_abandoned(observation: &Observation, start: &Start, facts: &NodeFacts) -> bool {
    let choice = observation
        .cluster
        .requests
        .start_from
        .as_ref()
        .filter(|_| start.is_chosen);
    let wanted = match (&start.verdict, choice) {
        (StartVerdict::From(candidate), _) => candidate,
        // The retained volumes can be read only under their own cluster ID.
        (StartVerdict::Wait, Some(choice)) if choice.candidate == Candidate::Volumes => {
            &choice.candidate
        }
        _ => return false,
    };
    let record = facts
        .pvc
        .as_ref()
        .filter(|pvc| !pvc.deleting)
        .and_then(|pvc| pvc.record.as_ref());
    let begun = record.and_then(|record| StartChoice::parse(record.decision.as_ref()?));
    facts.pvc_created_for_cluster
        && begun
            .is_some_and(|begun| begun.candidate != *wanted && begun.candidate != Candidate::Empty)
}

/// Whether the recorded view or any node shows that the cluster has had a view.
pub(crate) fn had_view(ctx: Context<'_>) -> bool {
    let observation = ctx.observation;
    matches!(observation.recorded, Recorded::View(_))
        || observation
            .last_reports()
            .any(|report| report.view.is_some())
        || ctx.tracker.recorded_above(observation, Epoch(0)).is_some()
}

/// Without a view, only a restore gives a node log entries.
pub(crate) fn has_data(report: &NodeReport) -> bool {
    report.last.index > Index(0)
}

/// What must be done before the nodes' reports decide about the first view, if anything.
pub(crate) fn preparation(observation: &Observation, start: &Start) -> Option<String> {
    let mut nodes = observation.nodes.values();
    let is_in_the_way = |facts: &NodeFacts| {
        is_abandoned(observation, start, facts)
            || (start.needs_new_volumes() && start::is_retained(facts))
    };
    if start.needs_new_volumes() && observation.view().is_some() {
        Some("the view of an earlier cluster with this name is being removed".to_owned())
    } else if let Some(name) = awaiting_data(observation, start) {
        Some(format!("the data of {name} is being restored"))
    } else if nodes.any(is_in_the_way) {
        Some("the volumes that the cluster does not start from are being deleted".to_owned())
    } else if start.verdict != StartVerdict::Started && !start::is_recorded(observation, start) {
        Some("the PVCs do not record yet what the cluster starts from".to_owned())
    } else {
        None
    }
}

/// Why the first node cannot lead the first view of a cluster that must not start empty, if it cannot.
pub(crate) fn first_view_blocker(observation: &Observation, start: &Start) -> Option<String> {
    let first = observation
        .cluster
        .wanted
        .first()
        .filter(|_| must_have_data(observation, start))?;
    let fenced = || format!("only {first} has the restored data, and it is fenced");
    missing_data(observation, start).or_else(|| observation.is_fenced(first).then(fenced))
}

/// Once a cluster has started, the store may hold its data.
fn must_have_data(observation: &Observation, start: &Start) -> bool {
    start.needs_restore()
        || (start.verdict == StartVerdict::Started && observation.cluster.start.expects_data())
}

/// Explains that the first node is empty although no restore is pending, if it is.
pub(crate) fn missing_data(observation: &Observation, start: &Start) -> Option<String> {
    let first = observation.cluster.wanted.first()?;
    let is_expected =
        !must_have_data(observation, start) || awaiting_data(observation, start).is_some();
    if is_expected || has_data(observation.live_by_name(first)?) {
        return None;
    }
    let fix = if start.needs_restore() {
        "delete its PVC to restore again"
    } else {
        "its other volumes may have newer data, so keep them, and restore into a cluster with another name"
    };
    Some(format!(
        "{first} lacks the data to start with, and the cluster does not start empty: {fix}"
    ))
}
