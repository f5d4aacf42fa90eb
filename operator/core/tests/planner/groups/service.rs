//! Which members are in the group's Service, and what the status says about their lag.

use standby_api::names;
use standby_api::reasons::{EventReason, GroupReason, SiteReason};
use standby_core::detect::Loss;
use standby_core::{Index, Micros};
use standby_operator_core::model::{FeedState, HostFacts, Observation, Stream};
use standby_operator_core::status::differs;

use super::{Operator, changes, serving};
use crate::planner::Change;
use crate::support::{GroupExt, ObservationExt, SILENT, observed_with_group};

/// An operator that saw the healthy group at second 10.
fn running() -> (Operator, Observation) {
    let mut operator = Operator::default();
    let mut observation = observed_with_group();
    assert_eq!(serving(&operator.pass(&mut observation, 10)), [1, 2, 3]);
    (operator, observation)
}

fn commit(observation: &mut Observation, bytes: u64) {
    let primary = observation.report_of(1);
    primary.commit = Index(primary.commit.0 + 1);
    primary.feed.committed_bytes += bytes;
}

fn lag(operator: &Operator) -> (Option<i64>, Option<i64>) {
    let group = &operator.status.replica_groups[0];
    (group.lag_ms, group.lag_bytes)
}

#[test]
fn partitioned_group_keeps_everything_and_its_lag_grows_across_an_operator_restart() {
    let (mut operator, mut observation) = running();
    (1..=3).for_each(|n| observation.cut_off(n));
    observation.cluster.groups[0].desired.built_from = "new".into();
    commit(&mut observation, 700);
    let plan = operator.pass(&mut observation, 3_610);
    assert_eq!(serving(&plan), [1, 2, 3]);
    assert_eq!(changes(&plan), [""; 0]);
    assert_eq!(lag(&operator), (Some(3_600_200), Some(700)));
    assert!(
        plan.events
            .iter()
            .any(|event| event.reason == EventReason::GroupOutOfSync)
    );

    let mut operator = operator.successor(3_620);
    observation
        .replicas
        .values_mut()
        .for_each(|facts| facts.report = None);
    // New streams count as alive until they time out.
    for (second, stream) in [(3_620, Stream::Alive), (7_210, SILENT)] {
        observation
            .replicas
            .values_mut()
            .for_each(|facts| facts.stream = stream);
        let plan = operator.pass(&mut observation, second);
        assert_eq!(serving(&plan), [1, 2, 3]);
        assert_eq!(changes(&plan), [""; 0]);
        commit(&mut observation, 300);
    }
    assert_eq!(lag(&operator), (Some(7_200_200), Some(1_000)));
}

#[test]
fn members_that_fall_silent_one_after_another_all_stay() {
    let (mut operator, mut observation) = running();
    for n in 1..=3 {
        observation.member(n).stream = SILENT;
        let plan = operator.pass(&mut observation, 10 + u64::from(n));
        assert_eq!(serving(&plan), [1, 2, 3]);
    }
    assert_eq!(serving(&operator.pass(&mut observation, 100)), [1, 2, 3]);
}

#[test]
fn firewall_that_refuses_connections_does_not_empty_the_service() {
    let (mut operator, mut observation) = running();
    (1..=3).for_each(|n| observation.member(n).stream = Stream::Lost(Loss::Refused));
    assert_eq!(serving(&operator.pass(&mut observation, 100)), [1, 2, 3]);
}

#[test]
fn silent_member_leaves_while_others_report_and_stays_out_of_a_later_partition() {
    let (mut operator, mut observation) = running();
    observation.member(2).stream = SILENT;
    assert_eq!(serving(&operator.pass(&mut observation, 14)), [1, 3]);
    (1..=3).for_each(|n| observation.cut_off(n));
    assert_eq!(serving(&operator.pass(&mut observation, 60)), [1, 3]);
    observation
        .replicas
        .values_mut()
        .for_each(|facts| facts.report = None);
    let plan = operator.successor(70).pass(&mut observation, 80);
    assert_eq!(serving(&plan), [1, 3]);
}

#[test]
fn member_that_is_dead_empty_or_unfit_leaves_at_once() {
    let cases: [Change; 8] = [
        |observation| observation.member(2).stream = Stream::Lost(Loss::Refused),
        |observation| {
            observation.member(2).stream = SILENT;
            observation.member_pod(2).container.exited = true;
        },
        |observation| {
            (observation.member(2).stream, observation.member(2).host) =
                (SILENT, HostFacts::Gone(Micros(0)));
        },
        |observation| observation.member_pod(2).deleting_since = Some(Micros(0)),
        |observation| observation.member_feed(2).readable = false,
        |observation| observation.member_feed(2).failure = Some(SiteReason::Diverged),
        |observation| observation.member_feed(2).lag = Micros::from_millis(31_000),
        |observation| observation.annotate(names::ANNOTATION_FENCE, "db-eu-2"),
    ];
    for (case, change) in cases.iter().enumerate() {
        let (mut operator, mut observation) = running();
        change(&mut observation);
        let plan = operator.pass(&mut observation, 11);
        assert_eq!(serving(&plan), [1, 3], "case {case}");
    }
}

#[test]
fn new_member_joins_once_it_has_caught_up() {
    let mut operator = Operator::default();
    let mut observation = observed_with_group();
    observation.member_feed(3).lag_unknown = true;
    assert_eq!(serving(&operator.pass(&mut observation, 1)), [1, 2]);
    assert_eq!(operator.condition("GroupsInSync"), "False Lagging");
    observation.member_feed(3).lag_unknown = false;
    assert_eq!(serving(&operator.pass(&mut observation, 2)), [1, 2, 3]);
}

#[test]
fn group_that_reports_but_reaches_no_source_keeps_serving_and_its_lag_survives_restarts() {
    let (mut operator, mut observation) = running();
    for n in 1..=3 {
        let feed = observation.member_feed(n);
        (feed.state, feed.attached) = (FeedState::Connecting, false);
        (feed.lag, feed.lag_unknown) = (Micros(0), true);
        feed.failure = Some(SiteReason::SourceUnreachable);
    }
    commit(&mut observation, 512);
    let plan = operator.pass(&mut observation, 100);
    assert_eq!(serving(&plan), [1, 2, 3]);
    assert_eq!(plan.groups[0].state, GroupReason::Disconnected);
    assert_eq!(lag(&operator), (Some(90_200), Some(512)));
}

#[test]
fn growing_lag_neither_wakes_the_operator_nor_forces_a_status_write() {
    let (mut operator, mut observation) = running();
    let status = operator.status.clone();
    let report = observation.member_report(1).clone();
    observation.member_feed(1).lag = Micros::from_millis(900);
    observation.member_feed(1).lag_bytes = 1_000;
    observation.member_report(1).feed.committed_bytes = 1;
    assert!(!observation.member_report(1).differs_significantly(&report));
    operator.pass(&mut observation, 12);
    assert_eq!(lag(&operator), (Some(900), Some(1_000)));
    assert!(!differs(&status, &operator.status));
}
