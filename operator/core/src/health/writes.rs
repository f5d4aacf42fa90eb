//! Whether clients get their writes acknowledged. `Available`, `Stalled` and trials all ask here.

use standby_core::Micros;

use super::{disk, standby};
use crate::limits;
use crate::model::{NodeReport, Observation};

/// The part of the write path at which writes stop. It says nothing about the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// No primary reports that it serves.
    Primary,
    /// The primary refuses writes at its quota, its memory limit or the end of its disk.
    Space,
    /// The primary's disk does not complete them.
    HungDisk,
    /// The view has no standby yet.
    NoStandby,
    /// Writes wait for acknowledgements, or would if there were any.
    Replication,
}

/// A synchronous standby that is out of space. It has the same data as the primary.
pub(crate) fn full_standby(observation: &Observation) -> Option<&NodeReport> {
    let standbys = observation.view()?.synchronous.iter();
    let mut reports = standbys.filter_map(|node| observation.live(node));
    reports.find(|report| report.shortage().is_some())
}

/// What keeps the cluster from taking writes, going by the nodes' reports.
pub(crate) fn obstacle(observation: &Observation) -> Option<Obstacle> {
    let (Some(view), Some(primary)) = (observation.view(), observation.live_primary()) else {
        return Some(Obstacle::Primary);
    };
    let is_lost = |node| standby::is_lost(observation, primary, node);
    // Every write waits briefly, so only a lasting stall counts.
    let threshold = Micros::from_millis(limits::SUSPICION_REPORTED_AFTER_MS);
    let waiting = primary.stall.as_ref().map(|stall| stall.waiting);
    if primary.disk_full || primary.quota_reached {
        Some(Obstacle::Space)
    } else if !view.can_acknowledge() {
        Some(Obstacle::NoStandby)
    } else if !primary.serving {
        Some(Obstacle::Primary)
    } else if disk::is_hung(observation, primary) {
        Some(Obstacle::HungDisk)
    } else if waiting >= Some(threshold) || view.synchronous.iter().any(is_lost) {
        Some(Obstacle::Replication)
    } else {
        None
    }
}
