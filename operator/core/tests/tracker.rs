//! What is remembered of primaries, and what it proves of them (V5).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use standby_api::{FailoverStatus, FailoverSteps};
use standby_core::{Micros, View};
use standby_operator_core::judge::FailureReason;
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{NodeRole, Observation};
use standby_operator_core::status::Moment;

use crate::support::{ObservationExt, healthy_view, id, observed};

const NOW: Micros = Micros::from_millis(100_000);
const LATER: Micros = Micros::from_millis(200_000);

/// `db-1` was seen serving for long.
fn remembered() -> Tracker {
    let mut memory = Tracker::default();
    let observation = observed(Some(healthy_view()));
    memory.observe(&observation, NOW);
    memory.observe(&observation, LATER);
    memory
}

/// `db-1` is not heard any more and `view` is recorded.
fn lost(view: &View) -> Observation {
    let mut observation = observed(Some(view.clone()));
    observation.said(1).view = Some(healthy_view());
    observation.said(1).role = NodeRole::Primary;
    observation.said(2).role = NodeRole::Follower;
    observation.lose(1);
    observation
}

fn restarted(observation: &mut Observation) {
    let said = observation.said(1);
    (said.run, said.role) = ("run-2".into(), NodeRole::Restarted);
}

#[test]
fn another_process_in_its_pod_proves_that_a_primary_has_stopped() {
    let next = healthy_view().promote(id(2));
    assert!(!is_spared_after(&[&next], |_| {}));
    assert!(is_spared_after(&[&next], restarted));
    assert!(!is_spared_after(&[&next], |seen| {
        restarted(seen);
        seen.said(1).pod_uid = "another".into();
    }));
}

#[test]
fn a_terminated_container_proves_nothing_since_it_may_be_an_earlier_one() {
    assert!(!is_spared_after(
        &[&healthy_view().promote(id(2))],
        |seen| {
            let container = &mut seen.pod_of(1).container;
            (container.running, container.exited) = (None, true);
            container.terminated = ["c-1".to_owned()].into();
        }
    ));
}

#[test]
fn nothing_is_proven_after_views_that_somebody_else_recorded() {
    let mut memory = remembered();
    let others = healthy_view()
        .promote(id(2))
        .with_synchronous([id(3)].into())
        .promote(id(3));
    let mut observation = lost(&others);
    observation.said(1).role = NodeRole::Follower;
    memory.observe(&observation, LATER);
    assert!(!memory.previous_stopped(&observation, &others));
}

#[test]
fn failovers_on_suspicion_of_an_earlier_operator_are_taken_over_from_the_status() {
    let moment = Moment {
        now: NOW,
        wall: "2026-03-01T12:00:00Z".parse().expect("a time"),
    };
    let row = |fault: FailureReason, time: &str| FailoverStatus {
        epoch: 3,
        fault: fault.to_string(),
        reason: String::new(),
        from: "db-1".into(),
        to: "db-2".into(),
        time: MicroTime(time.parse().expect("a time")),
        steps: FailoverSteps::default(),
        total_ms: None,
    };
    let mut memory = Tracker::default();
    let rows = [
        row(FailureReason::WritePathStuck, "2026-03-01T11:59:59Z"),
        row(FailureReason::Unreachable, "2026-03-01T11:59:00Z"),
        row(FailureReason::PodGone, "2026-03-01T11:59:30Z"),
        row(FailureReason::Unreachable, "2026-03-01T11:00:00Z"),
    ];
    let status = standby_api::StandbyClusterStatus {
        failovers: rows.into(),
        ..Default::default()
    };
    memory.restore_from_status(&status, moment);
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.policy.limit.within = Micros::from_millis(61_000);
    assert_eq!(memory.recent_suspicion_failovers(&observation, NOW), 2);
    let later = NOW.plus(Micros::from_millis(2_000));
    assert_eq!(memory.recent_suspicion_failovers(&observation, later), 1);
}

/// Whether the primary of the last of these views would be spared its wait, when each is seen so.
fn is_spared_after(views: &[&View], seen: impl Fn(&mut Observation)) -> bool {
    let mut memory = remembered();
    let mut spared = false;
    for view in views {
        let mut observation = lost(view);
        seen(&mut observation);
        memory.observe(&observation, LATER);
        spared = memory.previous_stopped(&observation, view);
    }
    spared
}

#[test]
fn a_step_down_proves_nothing_of_a_later_epoch_that_the_same_run_leads() {
    let stepped_down = |seen: &mut Observation| seen.said(1).role = NodeRole::SteppedDown;
    assert!(is_spared_after(
        &[&healthy_view().promote(id(2))],
        stepped_down
    ));
    // Its write was slow, and landed after the step-down.
    let again = healthy_view().with_synchronous([id(3)].into());
    assert!(!is_spared_after(
        &[&again, &again.promote(id(3))],
        stepped_down
    ));
}

#[test]
fn nothing_is_proven_after_a_primary_that_may_have_served_unseen() {
    let bare = healthy_view().promote(id(2));
    let paired = bare.with_synchronous([id(3)].into());
    let both_lost = |seen: &mut Observation| {
        restarted(seen);
        seen.lose(2);
    };
    assert!(is_spared_after(&[&bare], both_lost));
    assert!(!is_spared_after(
        &[&bare, &paired, &paired.promote(id(3))],
        both_lost
    ));
}
