//! The time without a writable primary in the record of a failover.

use standby_core::Micros;
use standby_operator_core::model::{LinkState, Moment, Observation, PrimaryLink, WriteStall};
use standby_operator_core::plan::plan;
use standby_operator_core::tracker::Tracker;

use super::{id, moment, status_of};
use crate::support::{ObservationExt, healthy_view, observed};

/// `totalMs` and `unavailableMs` of a failover that an operator decides 2 s after its start, on
/// reports that are 50 ms old, and that takes 500 ms.
fn durations(mut observation: Observation) -> (Option<i64>, Option<i64>) {
    let mut tracker = Tracker::default();
    tracker.recorded_epoch = Some(healthy_view().epoch);
    for serial in 1..=3 {
        observation.report_of(serial).at = Micros::from_millis(1_950);
    }
    tracker.observe(&observation, moment(2).now);
    let decided = plan(&observation, &mut tracker, moment(2).now);
    let (promoted, _) = decided.view_to_record().expect("a failover");
    tracker.view_recorded(promoted, moment(2).now);
    let after = observed(Some(promoted.with_synchronous([id(3)].into())));
    let at = Moment {
        now: Micros::from_millis(2_500),
        ..moment(2)
    };
    let status = status_of(&after, &mut tracker, None, at);
    (
        status.failovers[0].total_ms,
        status.failovers[0].unavailable_ms,
    )
}

#[test]
fn outage_includes_the_time_before_this_operator_ran() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.report_of(2).link = Some(PrimaryLink {
        state: LinkState::Silent,
        silent: Micros::from_millis(3_650),
        phi: 40.0,
        ..PrimaryLink::default()
    });
    assert_eq!(durations(observation), (Some(500), Some(4_200)));
}

#[test]
fn outage_includes_the_time_that_writes_were_stuck() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).stall = Some(WriteStall {
        waiting: Micros::from_millis(3_000),
        local_disk: true,
        nodes: Vec::new(),
    });
    assert_eq!(durations(observation), (Some(500), Some(3_550)));
}
