//! Which nodes `NAME-ha` and `NAME-nodes` lead to, and the conditions of these and of the relay.

use serde_json::json;
use standby_api::names;
use standby_core::{Index, Micros};
use standby_operator_core::model::{
    HostWithoutRelay, LinkState, Moment, Observation, RelayAbsence, RelayFacts, RelayHosts,
};
use standby_operator_core::plan::{
    draining_forwarders, followers_replace_relays, forwarders, named_nodes, plan, relay_fallbacks,
    relays_with_fallback,
};
use standby_operator_core::spec::relay::Routing;
use standby_operator_core::status::status;
use standby_operator_core::tracker::{Impact, Route, Tracker, Writer};

use crate::simulation::Sim;
use crate::support::{ObservationExt, healthy_view, observed};

/// `db-1` is primary, and every node forwards.
fn forwarding() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    for serial in 1..=3 {
        observation.report_of(serial).forwards = true;
    }
    observation
}

/// The nodes behind `-ha` after the primary's last report arrived at `at_ms`.
fn behind_ha(observation: &mut Observation, tracker: &mut Tracker, at_ms: u64) -> String {
    let now = Micros::from_millis(at_ms);
    observation.report_of(1).at = now;
    tracker.observe(observation, now);
    let nodes = forwarders(observation, tracker);
    nodes.map_or_else(|| "unchanged".to_owned(), |nodes| nodes.join(","))
}

fn behind_ha_after(change: impl FnOnce(&mut Observation)) -> String {
    let mut observation = forwarding();
    change(&mut observation);
    behind_ha(&mut observation, &mut Tracker::default(), 0)
}

#[test]
fn followers_are_preferred_and_the_primary_is_the_fallback() {
    assert_eq!(behind_ha_after(|_| ()), "db-2,db-3");
    let without_followers =
        behind_ha_after(|observation| (2..=3).for_each(|serial| observation.lose(serial)));
    assert_eq!(without_followers, "db-1");
}

#[test]
fn an_unusable_follower_leaves_at_once() {
    let changes: [fn(&mut Observation); 5] = [
        |observation| observation.lose(3),
        |observation| observation.pod_of(3).deleting_since = Some(Micros(0)),
        |observation| observation.annotate(names::ANNOTATION_FENCE, "db-3"),
        |observation| observation.report_of(1).peers[1].in_snapshot = true,
        |observation| observation.report_of(3).forwards = false,
    ];
    for (at, change) in changes.into_iter().enumerate() {
        assert_eq!(behind_ha_after(change), "db-2", "change {at}");
    }
}

#[test]
fn a_node_that_leaves_keeps_its_clients_unless_it_is_lost_fenced_or_stale() {
    let draining_after = |change: fn(&mut Observation)| {
        let mut observation = forwarding();
        change(&mut observation);
        let ready = forwarders(&observation, &Tracker::default()).unwrap();
        draining_forwarders(&observation, &ready).join(",")
    };
    assert_eq!(draining_after(|_| ()), "db-1");
    let terminating =
        draining_after(|observation| observation.pod_of(3).deleting_since = Some(Micros(0)));
    assert_eq!(terminating, "db-1,db-3");
    let changes: [fn(&mut Observation); 3] = [
        |observation| observation.lose(3),
        |observation| observation.annotate(names::ANNOTATION_FENCE, "db-3"),
        |observation| observation.report_of(1).peers[1].in_snapshot = true,
    ];
    assert_eq!(changes.map(draining_after), ["db-1"; 3]);
}

#[test]
fn nodes_of_a_release_that_cannot_forward_are_never_listed() {
    let mut observation = observed(Some(healthy_view()));
    assert_eq!(behind_ha(&mut observation, &mut Tracker::default(), 0), "");
}

#[test]
fn losing_the_primary_changes_nothing() {
    let mut observation = forwarding();
    let mut tracker = Tracker::default();
    behind_ha(&mut observation, &mut tracker, 0);
    for serial in 2..=3 {
        observation.set_link(serial, LinkState::Silent);
    }
    // The followers may notice before the operator does.
    tracker.observe(&observation, Micros::from_millis(5_000));
    assert_eq!(
        forwarders(&observation, &tracker),
        Some(vec!["db-2", "db-3"])
    );
    observation.lose(1);
    tracker.observe(&observation, Micros::from_millis(10_000));
    assert_eq!(
        forwarders(&observation, &tracker),
        Some(vec!["db-2", "db-3"])
    );
}

#[test]
fn a_follower_that_the_primary_lost_or_left_behind_leaves_after_a_second() {
    let changes: [fn(&mut Observation); 3] = [
        |observation| observation.report_of(1).peers[1].connected = false,
        |observation| observation.report_of(1).peers.truncate(1),
        |observation| observation.report_of(1).peers[1].lag_bytes = 1 << 30,
    ];
    for change in changes {
        let mut observation = forwarding();
        let mut tracker = Tracker::default();
        change(&mut observation);
        assert_eq!(behind_ha(&mut observation, &mut tracker, 0), "db-2,db-3");
        let planned = plan(&observation, &mut tracker, Micros(0));
        assert!(planned.requeue_after <= Micros::from_millis(1_000));
        assert_eq!(behind_ha(&mut observation, &mut tracker, 999), "db-2,db-3");
        assert_eq!(behind_ha(&mut observation, &mut tracker, 1_000), "db-2");
        observation.lose(1);
        assert_eq!(behind_ha(&mut observation, &mut tracker, 1_100), "db-2");
        assert_eq!(
            behind_ha(&mut forwarding(), &mut tracker, 1_200),
            "db-2,db-3"
        );
    }
}

#[test]
fn detached_followers_are_the_last_resort() {
    let mut observation = forwarding();
    let mut tracker = Tracker::default();
    observation.report_of(1).commit = Index(1_000_000);
    behind_ha(&mut observation, &mut tracker, 0);
    assert_eq!(behind_ha(&mut observation, &mut tracker, 1_000), "db-1");
    observation.lose(1);
    assert_eq!(
        behind_ha(&mut observation, &mut tracker, 1_100),
        "db-2,db-3"
    );
}

#[test]
fn an_operator_without_reports_does_not_empty_the_service() {
    assert_eq!(
        behind_ha_after(|observation| observation.node_of(3).report = None),
        "unchanged"
    );
    let isolated =
        behind_ha_after(|observation| (1..=3).for_each(|serial| observation.lose(serial)));
    assert_eq!(isolated, "db-2,db-3");
}

#[test]
fn a_node_keeps_its_name_while_it_has_its_address() {
    let mut observation = forwarding();
    observation.lose(1);
    observation.pod_of(2).deleting_since = Some(Micros(0));
    let member = observation.nodes["db-3"].clone();
    observation.replicas.insert("db-eu-1".into(), member);
    assert_eq!(named_nodes(&observation), ["db-1", "db-2", "db-3"]);
    observation.pod_of(3).finished = true;
    assert_eq!(named_nodes(&observation), ["db-1", "db-2"]);
}

/// The status and reason of the condition `kind`, a minute after the start.
fn condition(observation: &Observation, tracker: &Tracker, kind: &str) -> Option<String> {
    let moment = Moment {
        now: Micros::from_millis(60_000),
        wall: observation.wall,
    };
    let planned = observation.first_plan(moment.now);
    let all = status(observation, &planned, tracker, None, None, moment).conditions;
    let found = all.into_iter().find(|condition| condition.type_ == kind)?;
    Some(format!("{} {}", found.status, found.reason))
}

#[test]
fn relay_ready_follows_the_daemon_set() {
    let mut observation = forwarding();
    let tracker = Tracker::default();
    assert_eq!(condition(&observation, &tracker, "RelayReady"), None);
    for (hosts, expected) in [
        (None, "False Starting"),
        (Some((0, 0, 0, 0)), "False NoHosts"),
        (Some((3, 2, 3, 0)), "False HostsNotReady"),
        (Some((3, 0, 3, 3)), "False NodesUnreachable"),
        // A new relay starts beside the old one.
        (Some((3, 3, 1, 1)), "True Updating"),
        (Some((3, 3, 1, 0)), "True Updating"),
        (Some((3, 3, 3, 0)), "True Running"),
    ] {
        let hosts = hosts.map(|(desired, ready, updated, isolated)| RelayHosts {
            desired,
            ready,
            updated,
            isolated,
        });
        observation.cluster.relay = Some(RelayFacts {
            hosts,
            ..RelayFacts::default()
        });
        let found = condition(&observation, &tracker, "RelayReady");
        assert_eq!(found.unwrap(), expected);
    }
    observation.cluster.hibernated = true;
    let found = condition(&observation, &tracker, "RelayReady");
    assert_eq!(found.unwrap(), "False Hibernated");
}

/// Of nine selected hosts, `a` to `d` have lost their relay. `windows` is not selected.
fn with_missing_relays(routing: Routing) -> Observation {
    let host = |name: &str| HostWithoutRelay {
        absence: match name {
            "windows" => RelayAbsence::NotSelected,
            _ => RelayAbsence::Failed,
        },
        name: name.to_owned(),
    };
    let mut observation = forwarding();
    observation.cluster.relay = Some(RelayFacts {
        routing,
        has_member_ports: false,
        starved: [].into(),
        cpu_limit: None,
        restricts_clients: false,
        uncovered: Some(["a", "b", "c", "d", "windows"].map(host).to_vec()),
        hosts: Some(RelayHosts {
            desired: 9,
            ready: 5,
            updated: 9,
            isolated: 0,
        }),
    });
    observation
}

fn fallbacks(observation: &Observation) -> Option<Vec<String>> {
    let found = relay_fallbacks(observation, &Tracker::default())?;
    let all = found.primary.iter().chain(&found.followers);
    Some(
        all.map(|one| format!("{}:{}", one.node, one.hosts.join(",")))
            .collect(),
    )
}

#[test]
fn each_node_stands_in_for_one_relay_unless_hints_name_the_hosts() {
    let of = |routing| fallbacks(&with_missing_relays(routing));
    assert_eq!(of(Routing::Local), None);
    assert_eq!(
        of(Routing::LocalOrDirect).unwrap(),
        ["db-1:a", "db-2:b", "db-3:c"]
    );
    assert_eq!(
        of(Routing::PreferSameNode).unwrap(),
        ["db-1:a,b,c,d,windows"]
    );
    assert_eq!(of(Routing::Primary).unwrap(), ["db-1:"]);

    let mut observation = with_missing_relays(Routing::LocalOrDirect);
    observation.lose(2);
    assert_eq!(fallbacks(&observation).unwrap(), ["db-1:a", "db-3:b"]);
}

#[test]
fn nodes_are_told_whether_followers_replace_relays() {
    for routing in [
        Routing::Local,
        Routing::LocalOrDirect,
        Routing::PreferSameNode,
        Routing::Primary,
    ] {
        for missing in 0..=5 {
            let mut observation = with_missing_relays(routing);
            let relay = observation.cluster.relay.as_mut().unwrap();
            relay.uncovered.as_mut().unwrap().truncate(missing);
            let found = relay_fallbacks(&observation, &Tracker::default()).unwrap_or_default();
            assert_eq!(
                followers_replace_relays(&observation),
                !found.followers.is_empty(),
                "{routing:?} with {missing} relays missing"
            );
        }
    }
}

#[test]
fn the_fallbacks_stay_as_they_are_until_the_relays_are_listed() {
    let mut observation = with_missing_relays(Routing::LocalOrDirect);
    observation.cluster.relay.as_mut().unwrap().uncovered = None;
    assert_eq!(fallbacks(&observation), None);
}

#[test]
fn the_status_says_which_hosts_are_served_without_a_relay() {
    for (routing, expected) in [
        (
            Routing::Local,
            "; clients on a, b, c, d, windows cannot connect to db-relay;",
        ),
        (
            Routing::LocalOrDirect,
            "; clients on a, b, c bypass the relay; clients on d, windows cannot connect to db-relay;",
        ),
    ] {
        let observation = with_missing_relays(routing);
        let moment = Moment {
            now: Micros(0),
            wall: observation.wall,
        };
        let planned = observation.first_plan(moment.now);
        let status = status(
            &observation,
            &planned,
            &Tracker::default(),
            None,
            None,
            moment,
        );
        assert_eq!(status.hosts_without_relay, ["a", "b", "c", "d"]);
        let message = &status
            .conditions
            .iter()
            .find(|one| one.type_ == "RelayReady")
            .unwrap()
            .message;
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_refused_route_is_reported_but_the_cluster_stays_ready() {
    let mut observation = forwarding();
    observation.cluster.relay = Some(RelayFacts::default());
    let refused = Some("True ObjectRefused");
    for (writer, service, relay) in [
        (
            Writer::RouteSlices(Route::Forwarding),
            refused,
            "False Starting",
        ),
        (
            Writer::Route(Route::NodeNames),
            refused,
            "False ObjectRefused",
        ),
        (Writer::Route(Route::Relay), None, "False ObjectRefused"),
    ] {
        let mut tracker = Tracker::default();
        let refusals = &mut tracker.refusals;
        refusals.refused(writer, Impact::Indirect, "over quota".into(), Micros(0));
        let state = |kind| condition(&observation, &tracker, kind);
        assert_eq!(state("ServiceRefused").as_deref(), service);
        assert_eq!(state("RelayReady").unwrap(), relay);
        assert_eq!(state("Ready").unwrap(), "True ClusterIsReady");
        assert_eq!(state("Stalled").unwrap(), "False Progressing");
    }
}

#[test]
fn a_starved_relay_steps_aside_only_for_a_fallback_that_no_other_host_needs() {
    for (routing, missing, can_step_aside, steps_aside, reason) in [
        (Routing::LocalOrDirect, 0, true, true, "False Starved"),
        (Routing::LocalOrDirect, 2, true, true, "False HostsNotReady"),
        (
            Routing::LocalOrDirect,
            3,
            true,
            false,
            "False HostsNotReady",
        ),
        (Routing::LocalOrDirect, 0, false, false, "False Starved"),
        (Routing::PreferSameNode, 0, true, true, "False Starved"),
        (Routing::Local, 0, true, false, "False Starved"),
    ] {
        let mut observation = with_missing_relays(routing);
        let relay = observation.cluster.relay.as_mut().unwrap();
        relay.uncovered.as_mut().unwrap().truncate(missing);
        relay.add_starved([10, 0, 0, 9].into(), "0-busy", can_step_aside);
        let tracker = Tracker::default();
        assert_eq!(
            relays_with_fallback(&observation, &tracker),
            Vec::from_iter(steps_aside.then_some("10.0.0.9"))
        );
        assert_eq!(
            condition(&observation, &tracker, "RelayReady").unwrap(),
            reason
        );
    }
}

#[test]
fn a_starved_relay_keeps_clients_that_the_nodes_may_not_admit() {
    let sources = json!([{"podLabels": {"app": "shop"}}]);
    for (policy, steps_aside) in [(json!({}), true), (json!({"clientsFrom": sources}), false)] {
        let mut sim = Sim::create(3, 3);
        sim.set_field("relay", json!({"fallback": "Direct"}));
        sim.set_field("networkPolicy", policy);
        sim.step();
        // The relay may have stepped aside before the policy was set.
        for is_unready in [false, true] {
            let mut relay = sim.observe().cluster.relay.unwrap();
            relay.uncovered = Some(Vec::from_iter(is_unready.then(|| HostWithoutRelay {
                absence: RelayAbsence::Failed,
                name: "busy".into(),
            })));
            relay.add_starved([10, 0, 0, 9].into(), "busy", true);
            let mut observation = forwarding();
            observation.cluster.relay = Some(relay);
            let aside = relays_with_fallback(&observation, &Tracker::default());
            assert_eq!(!aside.is_empty(), steps_aside);
            assert_eq!(
                !fallbacks(&observation).unwrap().is_empty(),
                steps_aside || is_unready
            );
        }
    }
}

#[test]
fn the_advice_for_a_starved_relay_names_its_cpu_limit() {
    for (limit, advice) in [
        (None, "raise its CPU request"),
        (Some("20m"), "raise its CPU limit of 20m"),
    ] {
        let mut observation = with_missing_relays(Routing::LocalOrDirect);
        let relay = observation.cluster.relay.as_mut().unwrap();
        relay.add_starved([10, 0, 0, 9].into(), "busy", true);
        relay.cpu_limit = limit.map(str::to_owned);
        let message = relay_message(&observation);
        assert!(message.contains(advice), "{message}");
        // Samples of earlier releases set the request in the template, which wins.
        assert!(message.contains("spec.relay.podTemplate"), "{message}");
    }
}

#[test]
fn an_update_that_has_not_reached_the_relays_says_where_to_look() {
    for is_starved in [true, false] {
        let mut relay = RelayFacts {
            hosts: Some(RelayHosts {
                desired: 3,
                ready: 3,
                updated: 0,
                isolated: 0,
            }),
            ..RelayFacts::default()
        };
        if is_starved {
            relay.add_starved([10, 0, 0, 9].into(), "busy", false);
        }
        let mut observation = forwarding();
        observation.cluster.relay = Some(relay);
        let message = relay_message(&observation);
        assert!(message.contains("0 of them up to date"), "{message}");
        assert!(message.contains("Events of DaemonSet"), "{message}");
    }
}

fn relay_message(observation: &Observation) -> String {
    let moment = Moment {
        now: Micros(0),
        wall: observation.wall,
    };
    let plan = observation.first_plan(moment.now);
    let status = status(observation, &plan, &Tracker::default(), None, None, moment);
    let mut conditions = status.conditions.into_iter();
    let found = conditions.find(|condition| condition.type_ == "RelayReady");
    found.expect("the cluster has a relay").message
}
