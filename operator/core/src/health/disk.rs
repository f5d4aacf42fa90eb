//! Detection of full and hung disks.

use standby_core::Micros;

use crate::limits;
use crate::model::{NodeFacts, NodeReport, Observation};

/// Whether a node, in any role, reports that its log or state machine has been stuck for too long.
pub(crate) fn is_hung(observation: &Observation, report: &NodeReport) -> bool {
    report.syncing >= observation.cluster.stuck_write_timeout
        || report.applying >= apply_timeout(observation)
}

/// Whether the node `name` reports a full or hung disk.
pub(crate) fn is_full_or_hung(observation: &Observation, name: &str) -> bool {
    observation
        .live_by_name(name)
        .is_some_and(|report| report.disk_full || is_hung(observation, report))
}

/// Whether the node `name` would be a poor primary: its disk is full or hung, or it has run out of
/// quota or memory while the primary has not. A failed primary is judged by its last report.
pub(crate) fn cannot_take_writes(observation: &Observation, name: &str) -> bool {
    if is_full_or_hung(observation, name) {
        return true;
    }
    let primary = observation
        .view()
        .and_then(|view| observation.last_report(&view.primary.name));
    match (observation.live_by_name(name), primary) {
        (Some(report), Some(primary)) => report.lacks_space_unlike(primary).is_some(),
        _ => false,
    }
}

/// Whether the node `name` can take writes, and has no damaged files.
pub(crate) fn is_sound(observation: &Observation, name: &str) -> bool {
    !cannot_take_writes(observation, name)
        && !observation.node(name).is_some_and(NodeFacts::is_damaged)
}

/// How long a state machine may apply the same entries before it counts as stuck.
pub(super) fn apply_timeout(observation: &Observation) -> Micros {
    let timeout = observation.cluster.stuck_write_timeout;
    Micros(timeout.0.saturating_mul(limits::APPLY_TIMEOUT_FACTOR))
}
