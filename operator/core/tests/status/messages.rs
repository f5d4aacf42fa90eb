//! A condition's message begins with what its reason stands for, because tables show only its start.

use standby_api::reasons::{ConditionReason, GroupReason};
use standby_core::Micros;
use standby_operator_core::model::{
    Aspect, GroupName, Observation, Problem, RelayFacts, RelayHosts, SlowNode,
};
use standby_operator_core::plan::Plan;
use standby_operator_core::status::status;
use standby_operator_core::tracker::Tracker;

use super::moment;
use crate::support::{GroupExt, ObservationExt, healthy_view, observed, observed_with_group};

/// Checks the start of a condition, which is given as `REASON: MESSAGE`.
#[track_caller]
fn assert_start(observation: &Observation, plan: &Plan, kind: &str, start: &str) {
    let status = status(
        observation,
        plan,
        &Tracker::default(),
        None,
        None,
        moment(0),
    );
    let mut conditions = status.conditions.iter();
    let found = conditions.find(|found| found.type_ == kind).expect(kind);
    let text = format!("{}: {}", found.reason, found.message);
    assert!(text.starts_with(start), "{text}");
}

#[test]
fn relay_ready_begins_with_its_reason() {
    let starved = "Starved: clients on busy have a relay that gets too little CPU";
    for (ready, updated, is_starved, start) in [
        (4, 4, true, starved),
        (4, 1, true, starved),
        (3, 4, false, "HostsNotReady: only 3 of 4"),
        (4, 1, false, "Updating: the relays are being updated"),
        (4, 4, false, "Running: 4 of 4"),
    ] {
        let mut relay = RelayFacts {
            hosts: Some(RelayHosts {
                desired: 4,
                ready,
                updated,
                isolated: 0,
            }),
            ..RelayFacts::default()
        };
        if is_starved {
            relay.add_starved([10, 0, 0, 9].into(), "busy", false);
        }
        let mut observation = observed(Some(healthy_view()));
        observation.cluster.relay = Some(relay);
        let plan = observation.first_plan(Micros(0));
        assert_start(&observation, &plan, "RelayReady", start);
    }
}

#[test]
fn the_main_conditions_begin_with_their_reason() {
    type Change = fn(&mut Observation);
    let cases: [(Change, &str, &str); 3] = [
        (
            |observation| observation.lose(3),
            "Ready",
            "NodesNotHealthy: only 2 of 3",
        ),
        (
            |observation| observation.pod_of(2).host = Some("host-1".into()),
            "Safe",
            "SingleHost: host host-1 holds every complete copy",
        ),
        (
            |observation| observation.report_of(1).serving = false,
            "Available",
            "Healthy: db-1 does not accept writes",
        ),
    ];
    for (change, kind, start) in cases {
        let mut observation = observed(Some(healthy_view()));
        change(&mut observation);
        assert_start(
            &observation,
            &observation.first_plan(Micros(0)),
            kind,
            start,
        );
    }
}

#[test]
fn a_list_of_problems_begins_with_the_one_that_gives_the_reason() {
    let mut observation = observed_with_group();
    (1..=3).for_each(|serial| observation.cut_off(serial));
    let mut plan = observation.first_plan(Micros(0));

    let mut lagging = plan.groups[0].clone();
    lagging.name = GroupName::Named("asia".into());
    lagging.state = GroupReason::Lagging;
    plan.groups.insert(0, lagging);
    assert_start(
        &observation,
        &plan,
        "GroupsInSync",
        "Unreachable: group eu:",
    );

    let slow = |name: &str| SlowNode {
        black_hole_peers: Vec::new(),
        name: name.into(),
        shortage: None,
        latency: Micros(66_000),
        peers: Vec::new(),
        outlook: String::new(),
    };
    plan.slow_nodes = vec![slow("db-3"), slow("db-2")];
    assert_start(&observation, &plan, "SlowNodes", "WritesDelayed: db-2");

    let damage = |reason, message: &str| Problem {
        reason,
        impact: Aspect::Damage,
        message: message.into(),
        remedy: None,
    };
    plan.problems = vec![
        damage(ConditionReason::Repairing, "db-2 waits"),
        damage(ConditionReason::RepairBlocked, "db-3 is kept"),
    ];
    assert_start(&observation, &plan, "DataDamaged", "RepairBlocked: db-3");
}
