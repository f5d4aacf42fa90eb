//! Which nodes readers may be led to. Never decides which Service leads to which role.

use standby_core::Index;

use crate::judge;
use crate::observe::{LinkState, NodeReport, NodeRole, Observation, Stream};

/// Whether the node of this name answers reads and is not fenced.
///
/// An operator that has just taken over, or that hears no node at all, goes by the kubelet's word: what it cannot hear
/// itself must not empty the Services.
#[must_use]
pub fn may_read(observation: &Observation, name: &str) -> bool {
    let fenced = observation.cluster.requests.fences(name);
    let Some(facts) = observation.node(name).filter(|_| !fenced) else {
        return false;
    };
    if let Some(report) = facts.live() {
        // What a follower cannot write it never shows; nobody is ahead of the primary.
        let frozen = report.role == NodeRole::Follower && judge::disk_hangs(observation, report);
        return answers_reads(report) && !frozen;
    }
    let hears_others = observation.nodes.values().any(|one| one.live().is_some());
    let lost = hears_others && matches!(facts.stream, Stream::Lost(_));
    !lost && facts.active_pod().is_some_and(|pod| pod.ready)
}

/// Whether a node answers reads, by what it says of itself.
fn answers_reads(report: &NodeReport) -> bool {
    match report.role {
        NodeRole::Primary => report.serving,
        // A follower that has lost its primary still answers serializable reads. One that was never filled, or
        // takes in a snapshot, has applied nothing and answers none.
        NodeRole::Follower => {
            report.refusal.is_empty()
                && report.applied > Index(0)
                && report
                    .link
                    .is_some_and(|link| link.state != LinkState::Unknown)
        }
        _ => false,
    }
}
