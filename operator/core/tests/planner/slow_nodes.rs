//! Which nodes are reported as slow, and why they keep their roles. The simulator tests the moves.

use standby_api::reasons::Phase;
use standby_core::{Latency, Micros};
use standby_operator_core::health::primary_lost_all_followers;
use standby_operator_core::model::Observation;

use super::{Change, next_standbys, planned, steady_plan};
use crate::support::{ObservationExt, healthy_view, observed};

fn latency(mean_ms: u64, slow_seconds: u64) -> Latency {
    Latency {
        mean: Micros::from_millis(mean_ms),
        slow_for: Micros::from_millis(slow_seconds * 1_000),
        stalled: false,
    }
}

fn set(observation: &mut Observation, serial: usize, latency: Latency) {
    let primary = observation.report_of(1);
    match serial {
        1 => primary.sync_latency = Some(latency),
        _ => primary.peers[serial - 2].latency = Some(latency),
    }
}

fn with_slow(slow: usize) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    (1..=3).for_each(|serial| set(&mut observation, serial, latency(2, 0)));
    set(&mut observation, slow, latency(66, 20));
    observation
}

#[test]
fn a_slow_node_is_named_with_the_reason_why_it_keeps_its_role() {
    let none = "no faster node can take its role";
    let cases: [(usize, Change, &str); 13] = [
        (1, |_| {}, "db-2 replaces it"),
        (
            1,
            |observation| set(observation, 1, latency(66, 14)),
            "db-2 takes over if this lasts",
        ),
        (
            1,
            |observation| observation.cluster.automatic = false,
            "failover.mode is Manual",
        ),
        (
            1,
            |observation| observation.cluster.wanted.truncate(2),
            none,
        ),
        (
            2,
            |observation| observation.cluster.automatic = false,
            "db-3 replaces it",
        ),
        (
            2,
            |observation| observation.cluster.replace_slow_nodes = false,
            "failover.replaceSlowNodes is false",
        ),
        (
            2,
            |observation| observation.cluster.requests.paused = true,
            "the cluster is paused",
        ),
        (
            2,
            |observation| observation.pod_of(3).host = Some("host-1".into()),
            none,
        ),
        (2, |observation| set(observation, 3, latency(60, 0)), none),
        (2, |observation| set(observation, 1, latency(60, 4)), none),
        (2, |observation| set(observation, 3, latency(20, 4)), none),
        (
            2,
            |observation| observation.report_of(3).disk_full = true,
            none,
        ),
        (3, |_| {}, "writes do not wait for it"),
    ];
    for (serial, change, outlook) in cases {
        let mut observation = with_slow(serial);
        change(&mut observation);
        let plan = planned(&observation);
        let [slow] = &plan.slow_nodes[..] else {
            panic!("{:?}", plan.slow_nodes)
        };
        assert_eq!(
            (&slow.name, slow.outlook.as_str()),
            (&format!("db-{serial}"), outlook)
        );
        assert_eq!((slow.latency.as_millis(), slow.peers.len()), (66, 2));
        assert_eq!(plan.phase, Phase::Healthy, "the API server is unchecked");
    }
}

#[test]
fn no_preference_gives_a_role_to_a_slow_node() {
    let preferences: [Change; 2] = [
        |observation| observation.cluster.policy.nodes = vec!["db-3".into()],
        |observation| observation.pod_of(2).zone = Some("zone-1".into()),
    ];
    for prefer in preferences {
        let mut observation = with_slow(3);
        prefer(&mut observation);
        assert_eq!(steady_plan(&observation).phase, Phase::Healthy);
        set(&mut observation, 3, latency(2, 0));
        assert!(next_standbys(&mut observation).is_some());
    }
}

#[test]
fn only_crossing_the_threshold_starts_a_reconcile() {
    let report = |latency| {
        let mut observation = with_slow(2);
        set(&mut observation, 2, latency);
        observation.report_of(1).clone()
    };
    assert!(!report(latency(66, 4)).differs_significantly(&report(latency(2, 0))));
    assert!(report(latency(66, 5)).differs_significantly(&report(latency(66, 4))));
    assert!(!report(latency(70, 9)).differs_significantly(&report(latency(66, 5))));
}

#[test]
fn a_reachable_primary_without_any_follower_confirms_a_partition() {
    let mut observation = observed(Some(healthy_view()));
    for at in 0..2 {
        assert!(!primary_lost_all_followers(&observation));
        observation.report_of(1).peers[at].silent = Micros::from_millis(10_000);
    }
    assert!(primary_lost_all_followers(&observation));
    observation.lose(1);
    assert!(!primary_lost_all_followers(&observation));
}
