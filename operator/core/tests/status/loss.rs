//! The size of a loss that a new operator offers after all volumes were rolled back.

use standby_api::StandbyClusterStatus;
use standby_core::Index;
use standby_operator_core::model::{LinkState, Observation};
use standby_operator_core::tracker::Tracker;

use super::{moment, status_of};
use crate::support::{ObservationExt, healthy_view, observed, restarted_with_short_log};

/// Every log ends at entry 5.
fn rolled_back() -> Observation {
    let mut observation = restarted_with_short_log();
    for serial in 1..=3 {
        let report = observation.report_of(serial);
        report.run = "run-2".into();
        report.log_unconfirmed = true;
        (report.last.index, report.commit) = (Index(5), Index(3));
    }
    observation.set_link(2, LinkState::NotPrimary);
    observation.set_link(3, LinkState::NotPrimary);
    observation
}

fn offer(status: &StandbyClusterStatus) -> &str {
    let mut options = status.options.iter();
    let found = options.find(|option| option.action == "acceptDataLoss");
    &found.expect("a forced promotion is offered").cost
}

fn after_restart(stored: &StandbyClusterStatus) -> StandbyClusterStatus {
    let mut tracker = Tracker::default();
    tracker.restore_from_status(stored, moment(3));
    tracker.restore_committed(stored, "uid");
    status_of(&rolled_back(), &mut tracker, Some(stored), moment(3))
}

#[test]
fn a_new_operator_offers_the_same_loss_as_the_one_that_saw_the_rollback() {
    // Ten entries are committed, and two more may have been acknowledged since.
    let mut healthy = observed(Some(healthy_view()));
    healthy.report_of(1).last.index = Index(12);
    let mut tracker = Tracker::default();
    tracker.observe(&healthy, moment(1).now);
    let mut stored = status_of(&rolled_back(), &mut tracker, None, moment(2));
    stored.committed = tracker.committed_status(&healthy, "uid");
    assert!(offer(&stored).contains("ends at 5, and 12 may have been acknowledged"));
    assert_eq!(offer(&after_restart(&stored)), offer(&stored));

    // The first operator stopped before it made an offer.
    stored.options.clear();
    let status = after_restart(&stored);
    assert!(offer(&status).contains("ends at 5, and 10 may have been acknowledged"));
    assert!(offer(&status).contains("PERHAPS MORE"));
}
