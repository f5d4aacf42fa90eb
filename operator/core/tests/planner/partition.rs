//! A primary that the operator can reach, but no other node can.

use standby_api::reasons::Phase;
use standby_core::{Micros, View};
use standby_operator_core::model::{LinkState, Observation};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::tracker::Tracker;

use super::Change;
use crate::support::{ObservationExt, healthy_view, id, observed};

const NOW: Micros = Micros::from_millis(400_000);

fn planned(observation: &Observation) -> Plan {
    observation.first_plan(NOW)
}

/// Primary `db-1` has been partitioned from `db-2` and `db-3` for `silent_ms`.
fn partitioned(view: View, silent_ms: u64) -> Observation {
    let mut observation = observed(Some(view));
    let silent = Micros::from_millis(silent_ms);
    for serial in [2, 3] {
        observation.set_link(serial, LinkState::Silent);
        let link = observation
            .report_of(serial)
            .link
            .as_mut()
            .expect("just set");
        (link.silent, link.phi) = (silent, 20.0);
    }
    for peer in &mut observation.report_of(1).peers {
        (peer.connected, peer.silent) = (false, silent);
    }
    observation
}

#[test]
fn primary_partitioned_from_all_followers_is_failed_over() {
    let plan = planned(&partitioned(healthy_view(), 3_000));
    assert_eq!(plan.phase, Phase::FailingOver, "{plan}");
    let why = "db-1 reaches no other node, and db-2 and db-3 have lost it";
    assert_eq!(plan.why, why);
    let next = plan.view_to_record().expect("a promotion").0;
    assert_eq!(next.primary, id(2));
}

#[test]
fn new_primary_that_no_follower_reaches_is_failed_back() {
    let view = healthy_view().promote(id(2)).promote(id(1));
    let plan = planned(&partitioned(view, 3_000));
    let next = plan.view_to_record().expect("a promotion").0;
    assert_eq!(next.primary, id(2), "{plan}");
}

#[test]
fn partitioned_primary_stays_when_failover_would_not_help() {
    let cases: [(&str, u64, Change); 6] = [
        ("the partition is too short", 2_900, |_| ()),
        ("the primary reaches the replica", 3_000, |observation| {
            observation.report_of(1).peers[1].connected = true;
            observation.report_of(1).peers[1].silent = Micros(0);
        }),
        ("the replica reaches the primary", 3_000, |observation| {
            observation.set_link(3, LinkState::Up);
        }),
        ("there is no third node", 3_000, |observation| {
            observation.nodes.remove("db-3");
        }),
        ("the standby is gone too", 3_000, |observation| {
            observation.lose(2);
        }),
        (
            "the primary may go alone, and failover is manual",
            3_000,
            |observation| {
                (
                    observation.cluster.may_go_alone,
                    observation.cluster.automatic,
                ) = (true, false);
            },
        ),
    ];
    for (case, silent_ms, change) in cases {
        let mut observation = partitioned(healthy_view(), silent_ms);
        change(&mut observation);
        let plan = planned(&observation);
        assert_eq!(plan.phase, Phase::ReplacingSynchronous, "{case}: {plan}");
    }
}

#[test]
fn partitioned_new_primary_goes_alone_if_allowed() {
    let mut observation = partitioned(healthy_view().promote(id(2)).promote(id(1)), 3_000);
    observation.cluster.may_go_alone = true;
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    let early = plan(&observation, &mut tracker, NOW);
    assert_eq!(early.view_to_record(), None, "{early}");
    let later = NOW.plus(Micros::from_millis(5_000));
    for name in ["db-1", "db-2", "db-3"] {
        let report = observation
            .nodes
            .get_mut(name)
            .and_then(|node| node.report.as_mut());
        report.expect("the node has a report").at = later;
    }
    tracker.observe(&observation, later);
    let plan = plan(&observation, &mut tracker, later);
    let next = plan.view_to_record().expect("a view").0;
    assert!(next.alone && next.primary == id(1), "{next}");
}

#[test]
fn v11_failover_waits_for_a_partitioned_node_with_a_longer_log() {
    let mut observation = partitioned(healthy_view().promote(id(1)), 3_000);
    observation.report_of(1).last.index.0 += 5;
    observation.report_of(2).log_unconfirmed = true;
    // An earlier switchover request does not override the wait.
    observation.annotate(standby_api::names::ANNOTATION_SWITCHOVER, "db-2@3");
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Starting, "{plan}");
    assert_eq!(plan.view_to_record(), None, "{plan}");
}
