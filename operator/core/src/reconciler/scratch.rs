//! Whether a scratch copy that has expired may be deleted. It has one volume and no backups, so the writes
//! that it has taken exist nowhere else.

use standby_api::StandbyClusterStatus;
use standby_api::reasons::EventReason;

use crate::model::{Event, NodeFacts, Observation, Recorded, Stream};

/// What happens to a scratch copy that has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It holds nothing that its source lacks.
    Delete,
    /// The facts are still arriving, as after the operator's start.
    Wait,
    /// It has taken a write, or may have. The Event says which.
    Keep(Event),
}

/// Decides on the expired copy of `observation`, whose stored status is `status`. The node keeps the
/// evidence on its volume, so no restart loses it.
#[must_use]
pub fn verdict(observation: &Observation, status: Option<&StandbyClusterStatus>) -> Verdict {
    let keep = |why: &str| {
        let (name, namespace) = (&observation.cluster.name, &observation.cluster.namespace);
        let message = format!(
            "this scratch copy has expired, but stays because {why}. It has no backups. Once you do not \
             need its data, run `kubectl delete sbc {name} -n {namespace}`"
        );
        Verdict::Keep(Event::new(EventReason::ScratchCopyKept, message))
    };
    let written = || {
        let reports = observation.last_reports();
        reports.map(|report| report.storage.written_since_restore)
    };
    if written().any(|written| written == Some(true)) {
        return keep("it has taken writes");
    }
    let is_connecting = |facts: &NodeFacts| facts.stream == Stream::Alive && facts.report.is_none();
    if observation.recorded == Recorded::Unknown || observation.nodes.values().any(is_connecting) {
        return Verdict::Wait;
    }
    // The status and the reports outlast a deleted view.
    let has_started = observation.view().is_some()
        || status.is_some_and(|status| status.committed.is_some())
        || observation
            .last_reports()
            .any(|report| report.view.is_some());
    let primary = observation.live_primary();
    match primary.map(|report| report.storage.written_since_restore) {
        Some(Some(false)) => Verdict::Delete,
        Some(_) => keep("its node cannot tell whether it has taken writes"),
        None if has_started => keep("its node does not report, and may have taken writes"),
        None => Verdict::Delete,
    }
}
