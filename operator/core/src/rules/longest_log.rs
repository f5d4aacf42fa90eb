//! Compares logs so that no node is promoted while another may have acknowledged writes that it
//! lacks.
//!
//! Every complete node normally has every acknowledged write. After a full restart, however, the
//! commit index may be unknown and a disk may have lost fsynced data (V11). The node with the
//! longest log is then promoted, and nodes that may have a longer one get time to return.

use standby_core::{NodeId, View};

use super::context::Context;
use crate::health::eligibility::{Obstacle, could_lead};
use crate::model::{NodeFacts, NodeReport, Observation};

/// Whether the log of `node` ends after that of `candidate`. The extra entries may have been
/// acknowledged, because a standby learns of a commit only after the client does. Every rule in
/// this module uses this comparison.
fn is_ahead(node: &NodeReport, candidate: &NodeReport) -> bool {
    node.last > candidate.last
}

/// The evidence that lets a candidate be promoted although another candidate's log is longer.
#[derive(Clone, Copy)]
pub(super) enum Exemption {
    /// The tracker saw this run of its process with every committed entry.
    IntactRun,
    /// A recent primary has checked its log.
    ConfirmedLog,
}

/// Removes each candidate that another is ahead of, unless `exemption` covers it.
pub(super) fn drop_shorter_logs(
    ctx: Context<'_>,
    view: &View,
    candidates: &mut Vec<NodeId>,
    exemption: Exemption,
) {
    let reports = live_reports(ctx.observation, candidates);
    let is_exempt = |report| match exemption {
        Exemption::IntactRun => ctx.tracker.committed.is_intact(report),
        Exemption::ConfirmedLog => !report.log_may_be_truncated(view),
    };
    *candidates = reports
        .iter()
        .filter(|report| is_exempt(report) || !reports.iter().any(|other| is_ahead(other, report)))
        .map(|report| report.node.clone())
        .collect();
}

/// A fenced complete node that is ahead of `candidate`, if the candidate's log is unconfirmed.
///
/// A fenced node keeps acknowledging writes while no other can replace it. Its extra entries may
/// therefore have been acknowledged (V11), and promoting the candidate would truncate them.
pub(super) fn fenced_node_ahead<'a>(
    observation: &Observation,
    view: &'a View,
    candidate: &NodeReport,
) -> Option<&'a str> {
    if !candidate.log_may_be_truncated(view) {
        return None;
    }
    let was_ahead = |node: &&NodeId| {
        let last_report = observation.last_report(&node.name);
        last_report.is_some_and(|report| report.node == **node && is_ahead(report, candidate))
    };
    view.complete
        .iter()
        .filter(|node| observation.is_fenced(&node.name))
        .find(was_ahead)
        .map(|node| node.name.as_str())
}

/// The complete nodes that may hold acknowledged writes which all `candidates` have lost. Empty if
/// any candidate's log is confirmed.
pub(crate) fn possibly_ahead<'a>(
    observation: &Observation,
    view: &'a View,
    candidates: &[NodeId],
) -> Vec<&'a str> {
    let candidates = live_reports(observation, candidates);
    if candidates
        .iter()
        .any(|report| !report.log_may_be_truncated(view))
    {
        return Vec::new();
    }
    let may_be_ahead = |node: &&NodeId| match observation.live(node) {
        // The node is not a candidate because it is partitioned or its disk is hung. Both can be
        // temporary.
        Some(report) => {
            could_lead(observation, report, &[Obstacle::Refuses])
                && candidates
                    .iter()
                    .all(|candidate| is_ahead(report, candidate))
        }
        None => observation.node(&node.name).is_some_and(has_volume),
    };
    view.complete
        .iter()
        .filter(may_be_ahead)
        .map(|node| node.name.as_str())
        .collect()
}

fn has_volume(facts: &NodeFacts) -> bool {
    // A PVC that is being deleted keeps its volume while a pod uses it.
    let in_use = facts.pod.is_some();
    facts
        .pvc
        .as_ref()
        .is_some_and(|pvc| !pvc.lost && (in_use || !pvc.deleting))
}

fn live_reports<'a>(observation: &'a Observation, nodes: &[NodeId]) -> Vec<&'a NodeReport> {
    nodes
        .iter()
        .filter_map(|node| observation.live(node))
        .collect()
}
