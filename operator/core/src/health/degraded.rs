//! Nodes that work, but slowly or on damaged files.

use standby_core::{Latency, NodeId};

use crate::limits;
use crate::model::{NodeReport, Observation};

/// The latency of `node` in the primary's last report, which still ranks its successors after it
/// has failed.
pub(crate) fn latency(observation: &Observation, node: &NodeId) -> Option<Latency> {
    let primary = observation.last_report(&observation.view()?.primary.name)?;
    let mut latencies = primary.latencies();
    latencies.find_map(|(other, latency)| (other == node).then_some(latency))
}

/// Whether `node` has been much slower than its peers for some time.
pub(crate) fn is_slow(observation: &Observation, node: &NodeId) -> bool {
    latency(observation, node)
        .is_some_and(|latency| latency.slow_for.as_millis() >= limits::SLOW_AFTER_MS)
}

/// Whether `node` last reported damaged files.
pub(crate) fn is_damaged(observation: &Observation, node: &NodeId) -> bool {
    observation
        .last_report(&node.name)
        .filter(|report| report.node == *node)
        .is_some_and(NodeReport::is_damaged)
}
