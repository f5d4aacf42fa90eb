//! Detection of full and hung disks.

use standby_core::Micros;

use crate::limits;
use crate::model::{NodeReport, Observation};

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

/// How long a state machine may apply the same entries before it counts as stuck.
pub(super) fn apply_timeout(observation: &Observation) -> Micros {
    let timeout = observation.cluster.stuck_write_timeout;
    Micros(timeout.0.saturating_mul(limits::APPLY_TIMEOUT_FACTOR))
}
