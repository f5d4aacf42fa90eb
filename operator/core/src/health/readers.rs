//! Which nodes may receive traffic from the read Services.

use standby_core::Index;

use super::connectivity::is_resyncing;
use super::disk;
use crate::model::{LinkState, NodeReport, NodeRole, Observation, Stream};

/// Whether the node `name` serves reads and is not fenced.
///
/// An operator that has just taken over, or that reaches no node at all, falls back on pod
/// readiness. Its own connectivity problems must not empty the Services.
#[must_use]
pub fn may_read(observation: &Observation, name: &str) -> bool {
    let Some(facts) = observation
        .node(name)
        .filter(|_| !observation.is_fenced(name))
    else {
        return false;
    };
    if let Some(report) = facts.live() {
        return serves_reads(report) && !is_unfit(observation, report);
    }
    let reaches_others = observation.live_reports().next().is_some();
    let is_lost = reaches_others && matches!(facts.stream, Stream::Lost(_));
    !is_lost && facts.active_pod().is_some_and(|pod| pod.ready)
}

/// Whether the node would serve stale or damaged data, so that its clients should use another.
pub(crate) fn is_unfit(observation: &Observation, report: &NodeReport) -> bool {
    // A follower with a hung disk would serve ever staler data, and one that resyncs may serve its
    // old state for hours. The primary cannot be stale.
    let is_stale = report.role == NodeRole::Follower
        && (disk::is_hung(observation, report) || is_resyncing(observation, &report.node.name));
    // Reading a damaged record fails, and stops the node.
    let is_worse = report.is_damaged()
        && (observation.live_primary()).is_some_and(|primary| !primary.is_damaged());
    is_stale || is_worse
}

fn serves_reads(report: &NodeReport) -> bool {
    match report.role {
        NodeRole::Primary => report.serving,
        // A follower that has lost its primary still serves serializable reads. A new one has
        // applied nothing and serves none.
        NodeRole::Follower => {
            !report.refuses()
                && report.applied > Index(0)
                && report
                    .link
                    .is_some_and(|link| link.state != LinkState::Unknown)
        }
        _ => false,
    }
}
