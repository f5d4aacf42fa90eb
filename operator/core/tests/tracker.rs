//! What the tracker remembers about primaries, and when that proves one has stopped (V5).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use standby_api::reasons::Fault;
use standby_api::{FailoverStatus, FailoverSteps};
use standby_core::{Micros, View};
use standby_operator_core::model::{Moment, NodeRole, Observation};
use standby_operator_core::tracker::Tracker;

use crate::support::{ObservationExt, healthy_view, id, observed};

const NOW: Micros = Micros::from_millis(100_000);
const LATER: Micros = Micros::from_millis(200_000);

/// A tracker that has seen `db-1` serving for a long time.
fn tracker_with_serving_primary() -> Tracker {
    let mut tracker = Tracker::default();
    let observation = observed(Some(healthy_view()));
    tracker.observe(&observation, NOW);
    tracker.observe(&observation, LATER);
    tracker
}

/// `view` is recorded, and `db-1` is unreachable.
fn lost(view: &View) -> Observation {
    let mut observation = observed(Some(view.clone()));
    observation.report_of(1).view = Some(healthy_view());
    observation.report_of(1).role = NodeRole::Primary;
    observation.report_of(2).role = NodeRole::Follower;
    observation.lose(1);
    observation
}

fn restarted(observation: &mut Observation) {
    let report = observation.report_of(1);
    (report.run, report.role) = ("run-2".into(), NodeRole::Restarted);
}

#[test]
fn new_process_in_the_same_pod_proves_that_the_primary_stopped() {
    let next = healthy_view().promote(id(2));
    assert!(!skips_lease_wait(&[&next], |_| {}));
    assert!(skips_lease_wait(&[&next], restarted));
    assert!(!skips_lease_wait(&[&next], |observation| {
        restarted(observation);
        observation.report_of(1).pod_uid = "another".into();
    }));
}

#[test]
fn terminated_container_proves_nothing_because_it_may_be_an_earlier_one() {
    assert!(!skips_lease_wait(
        &[&healthy_view().promote(id(2))],
        |observation| {
            let container = &mut observation.pod_of(1).container;
            (container.running, container.exited) = (None, true);
            container.terminated = ["c-1".to_owned()].into();
        }
    ));
}

#[test]
fn nothing_is_proven_after_views_recorded_by_another_operator() {
    let mut tracker = tracker_with_serving_primary();
    let others = healthy_view()
        .promote(id(2))
        .with_synchronous([id(3)].into())
        .promote(id(3));
    let mut observation = lost(&others);
    observation.report_of(1).role = NodeRole::Follower;
    tracker.observe(&observation, LATER);
    assert!(!tracker.previous_stopped(&observation, &others));
}

#[test]
fn failovers_on_suspicion_are_restored_from_the_status() {
    let moment = Moment {
        now: NOW,
        wall: "2026-03-01T12:00:00Z".parse().expect("valid timestamp"),
    };
    let row = |fault: Fault, time: &str| FailoverStatus {
        epoch: 3,
        fault: fault.to_string(),
        reason: String::new(),
        from: "db-1".into(),
        to: "db-2".into(),
        time: MicroTime(time.parse().expect("valid timestamp")),
        steps: FailoverSteps::default(),
        total_ms: None,
        unavailable_ms: None,
    };
    let mut tracker = Tracker::default();
    let rows = [
        row(Fault::WritePathStuck, "2026-03-01T11:59:59Z"),
        row(Fault::Unreachable, "2026-03-01T11:59:00Z"),
        row(Fault::PodGone, "2026-03-01T11:59:30Z"),
        row(Fault::Unreachable, "2026-03-01T11:00:00Z"),
    ];
    let status = standby_api::StandbyClusterStatus {
        failovers: rows.into(),
        ..Default::default()
    };
    tracker.restore_from_status(&status, moment);
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.policy.limit.within = Micros::from_millis(61_000);
    assert_eq!(tracker.recent_suspicion_failovers(&observation, NOW), 2);
    let later = NOW.plus(Micros::from_millis(2_000));
    assert_eq!(tracker.recent_suspicion_failovers(&observation, later), 1);
}

/// Whether the primary of the last view may skip its lease wait. `change` is applied to the
/// observation of each view.
fn skips_lease_wait(views: &[&View], change: impl Fn(&mut Observation)) -> bool {
    let mut tracker = tracker_with_serving_primary();
    let mut skips = false;
    for view in views {
        let mut observation = lost(view);
        change(&mut observation);
        tracker.observe(&observation, LATER);
        skips = tracker.previous_stopped(&observation, view);
    }
    skips
}

#[test]
fn step_down_proves_nothing_about_a_later_epoch_of_the_same_run() {
    let stepped_down =
        |observation: &mut Observation| observation.report_of(1).role = NodeRole::SteppedDown;
    assert!(skips_lease_wait(
        &[&healthy_view().promote(id(2))],
        stepped_down
    ));
    // A slow view write landed after the step-down.
    let again = healthy_view().with_synchronous([id(3)].into());
    assert!(!skips_lease_wait(
        &[&again, &again.promote(id(3))],
        stepped_down
    ));
}

#[test]
fn nothing_is_proven_after_a_primary_that_may_have_served_unobserved() {
    let bare = healthy_view().promote(id(2));
    let paired = bare.with_synchronous([id(3)].into());
    let both_lost = |observation: &mut Observation| {
        restarted(observation);
        observation.lose(2);
    };
    assert!(skips_lease_wait(&[&bare], both_lost));
    assert!(!skips_lease_wait(
        &[&bare, &paired, &paired.promote(id(3))],
        both_lost
    ));
}
