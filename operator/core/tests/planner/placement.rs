//! Preferred placement of the primary and the standby.

use standby_api::reasons::Phase;
use standby_core::{Micros, View};
use standby_operator_core::limits;
use standby_operator_core::model::Observation;
use standby_operator_core::plan::plan;
use standby_operator_core::spec::policy::{Policy, Window};
use standby_operator_core::tracker::Tracker;

use super::switchover::{requested, steps_down};
use super::{LATE, steady_plan};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

fn preferring(node: &str) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.policy = Policy {
        nodes: vec![node.into()],
        ..Policy::default()
    };
    observation
}

#[test]
fn primary_moves_to_a_preferred_node_after_a_healthy_period() {
    let observation = preferring("db-2");
    let mut tracker = Tracker::default();
    tracker.observe(&observation, LATE);
    let early = plan(&observation, &mut tracker, LATE);
    assert!(!steps_down(&early));
    assert_eq!(early.deferred[0].what, "switch over to db-2");
    let later = LATE.plus(Micros::from_millis(limits::PREFERRED_AFTER_MS));
    assert!(steps_down(&plan(&observation, &mut tracker, later)));
    // A preferred replica is made synchronous first.
    assert_eq!(
        steady_plan(&preferring("db-3")).phase,
        Phase::PreparingSwitchover
    );
    assert_eq!(steady_plan(&preferring("db-1")).phase, Phase::Healthy);
}

#[test]
fn only_an_urgent_switchover_targets_a_full_disk() {
    let mut rolling = observed(Some(healthy_view()));
    rolling.pod_of(1).built_from = Some("earlier".into());
    for mut observation in [preferring("db-2"), requested("any@2"), rolling] {
        assert!(steps_down(&steady_plan(&observation)));
        observation.report_of(2).disk_full = true;
        assert!(!steps_down(&steady_plan(&observation)));
        observation.report_of(1).wants_switchover = true;
        assert!(steps_down(&steady_plan(&observation)));
    }
}

#[test]
fn standby_on_the_primary_host_is_replaced_by_one_elsewhere() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(2).host = Some("host-1".into());
    let mut tracker = Tracker::default();
    tracker.observe(&observation, LATE);
    assert_eq!(plan(&observation, &mut tracker, LATE).phase, Phase::Healthy);
    let later = LATE.plus(Micros::from_millis(limits::BETTER_ISOLATION_AFTER_MS));
    let prepared = plan(&observation, &mut tracker, later);
    assert_eq!(prepared.phase, Phase::ReplacingSynchronous, "{prepared}");
    for peer in &mut observation.report_of(1).peers {
        peer.complete = true;
    }
    let moved = plan(&observation, &mut tracker, later.plus(Micros(1)));
    let (next, _) = moved.view_to_record().expect("a view");
    assert_eq!(
        (&next.primary, &next.synchronous),
        (&id(1), &[id(3)].into())
    );
    // No other node is better isolated from the primary, so the standby stays.
    observation.pod_of(3).host = Some("host-1".into());
    observation.pod_of(3).zone = Some("zone-2".into());
    assert_eq!(steady_plan(&observation).phase, Phase::Healthy);
}

#[test]
fn primary_does_not_return_to_a_node_that_recently_failed() {
    let observation = preferring("db-2");
    let mut tracker = Tracker::default();
    tracker.observe(&observation, Micros(0));
    let _ = plan(&observation, &mut tracker, Micros(0));
    tracker.last_failed.insert("db-2".into(), LATE);
    let soon = LATE.plus(Micros::from_millis(limits::PREFERRED_AFTER_MS));
    let waits = plan(&observation, &mut tracker, soon);
    assert!(!steps_down(&waits), "{waits}");
    assert!(
        waits.deferred[0].why.contains("failed as primary"),
        "{waits}"
    );
    let later = LATE.plus(observation.cluster.policy.limit.within);
    assert!(steps_down(&plan(&observation, &mut tracker, later)));
}

#[test]
fn preferred_switchover_deferred_by_the_failover_limit_says_so() {
    let observation = preferring("db-2");
    let mut tracker = Tracker::default();
    tracker.observe(&observation, Micros(0));
    let _ = plan(&observation, &mut tracker, Micros(0));
    tracker.suspicion_failovers = vec![LATE; observation.cluster.policy.limit.count];
    let soon = LATE.plus(Micros::from_millis(limits::PREFERRED_AFTER_MS));
    let waits = plan(&observation, &mut tracker, soon);
    assert!(!steps_down(&waits), "{waits}");
    assert!(waits.deferred[0].why.contains("failover.limit"), "{waits}");
}

#[test]
fn preferred_switchover_waits_for_a_maintenance_window() {
    let mut observation = preferring("db-2");
    let window = Window::new("0 3 * * *", "UTC", 60).expect("valid window");
    observation.cluster.policy.windows = vec![window];
    observation.wall = "2026-01-04T12:00:00Z".parse().expect("valid timestamp");
    let closed = steady_plan(&observation);
    assert!(!steps_down(&closed), "{closed}");
    assert!(
        closed.deferred[0]
            .why
            .contains("opens at 2026-01-05T03:00:00Z"),
        "{closed}"
    );
    observation.wall = "2026-01-04T03:30:00Z".parse().expect("valid timestamp");
    assert!(steps_down(&steady_plan(&observation)));
}

#[test]
fn failover_picks_the_preferred_node_among_complete_ones() {
    let view = View::first(cluster_id(), id(1)).with_synchronous([id(2), id(3)].into());
    let mut observation = observed(Some(view));
    observation.cluster.policy.zones = vec!["zone-3".into()];
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    let plan = steady_plan(&observation);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(3));
}
