//! MTU black holes: which node is named, which roles move, and which nodes are passed over.

use standby_api::reasons::Phase;
use standby_core::{Micros, NodeId};
use standby_operator_core::model::{LinkState, MtuProbes, Observation, Pressure, WriteStall};
use standby_operator_core::plan::Outcome;

use super::{Change, next_standbys, planned, request_outcome, steady_plan};
use crate::support::{ObservationExt, healthy_view, id, observed};

const UNATTRIBUTED: &str = "either end may be at fault, and no move is known to help";
const UNNEEDED: &str = "writes do not wait for it";

fn probes(observation: &mut Observation, (from, to): (u32, u32), arrived: u32, lost: u32) {
    let all = &mut observation.report_of(from).pressure.mtu_probes;
    let peer = format!("db-{to}");
    all.retain(|probes| probes.peer != peer);
    all.push(MtuProbes {
        peer,
        arrived,
        lost,
    });
}

/// Makes the probes in the directions `lost` get lost, and all others arrive.
pub fn black_holes(observation: &mut Observation, lost: &[(u32, u32)]) {
    for direction in ALL {
        if lost.contains(&direction) {
            probes(observation, direction, 0, 4);
        } else {
            probes(observation, direction, 3, 0);
        }
    }
}

pub const ALL: [(u32, u32); 6] = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];
pub const TO_PRIMARY: [(u32, u32); 2] = [(2, 1), (3, 1)];
pub const TO_STANDBY: [(u32, u32); 2] = [(1, 2), (3, 2)];
const TO_REPLICA: [(u32, u32); 2] = [(1, 3), (2, 3)];

fn with(lost: &[(u32, u32)]) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    black_holes(&mut observation, lost);
    observation
}

fn finding(node: u32, peers: &str, outlook: &str) -> String {
    format!(
        "db-{node} has an MTU black hole that drops full-sized packets to or from {peers}: {outlook}"
    )
}

fn findings(observation: &Observation) -> Vec<String> {
    let slow = planned(observation).slow_nodes;
    slow.iter().map(ToString::to_string).collect()
}

fn next_primary(observation: &Observation) -> Option<NodeId> {
    let plan = steady_plan(observation);
    let (next, _) = plan.view_to_record()?;
    Some(next.primary.clone()).filter(|primary| *primary != id(1))
}

#[test]
fn the_node_that_all_broken_links_share_is_named_in_either_direction() {
    for lost in [
        &TO_PRIMARY[..],
        &[(1, 2), (1, 3)],
        &[(1, 2), (3, 1)],
        &ALL[..4],
    ] {
        let expected = finding(1, "db-2 and db-3", "db-2 replaces it");
        assert_eq!(findings(&with(lost)), [expected]);
    }
    let standby = finding(2, "db-1 and db-3", "db-3 replaces it");
    assert_eq!(findings(&with(&TO_STANDBY)), [standby]);
    let replica = finding(3, "db-1 and db-2", UNNEEDED);
    assert_eq!(findings(&with(&TO_REPLICA)), [replica]);
}

#[test]
fn a_single_broken_link_only_replaces_the_standby_that_it_cuts_off() {
    let standby = finding(2, "db-1", "db-3 replaces it");
    assert_eq!(findings(&with(&[(2, 1)])), [standby]);
    assert_eq!(findings(&with(&[(3, 1)])), [finding(3, "db-1", UNNEEDED)]);
    assert_eq!(findings(&with(&[(2, 3)])), [finding(3, "db-2", UNNEEDED)]);
}

#[test]
fn a_few_lost_probes_are_no_finding() {
    let mut observation = with(&[]);
    let before = observation.report_of(2).clone();
    for direction in TO_PRIMARY {
        probes(&mut observation, direction, 0, 3);
    }
    assert_eq!(findings(&observation), [""; 0]);
    assert!(!observation.report_of(2).differs_significantly(&before));
    probes(&mut observation, (2, 1), 0, 4);
    assert!(observation.report_of(2).differs_significantly(&before));
    let before = observation.report_of(2).clone();
    probes(&mut observation, (2, 1), 0, 5);
    assert!(!observation.report_of(2).differs_significantly(&before));
}

#[test]
fn without_a_clean_link_the_black_hole_is_only_reported() {
    let changes: [Change; 5] = [
        |observation| black_holes(observation, &ALL),
        // The link between the followers has only just failed too, or only just recovered.
        |observation| probes(observation, (2, 3), 0, 1),
        |observation| probes(observation, (3, 2), 2, 0),
        |observation| observation.pod_of(3).host = Some("host-2".into()),
        // A node of an earlier release.
        |observation| observation.report_of(3).pressure = Pressure::default(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut observation = with(&ALL[..4]);
        change(&mut observation);
        let found = findings(&observation);
        assert_eq!(found.len(), 2, "case {number}: {found:?}");
        assert_eq!(found[0], finding(2, "db-1", UNATTRIBUTED), "case {number}");
        block_standby(&mut observation);
        assert_eq!(next_primary(&observation), None, "case {number}");
    }
}

#[test]
fn two_nodes_cannot_tell_which_end_is_at_fault() {
    let mut observation = with(&ALL[..4]);
    observation.cluster.wanted.truncate(2);
    observation.nodes.remove("db-3");
    observation.report_of(1).peers.truncate(1);
    assert_eq!(findings(&observation), [finding(2, "db-1", UNATTRIBUTED)]);
    assert_eq!(steady_plan(&observation).phase, Phase::Healthy);
}

/// A large entry is stuck on its way to the standby.
fn block_standby(observation: &mut Observation) {
    observation.report_of(1).stall = Some(WriteStall {
        waiting: Micros::from_millis(3_000),
        local_disk: false,
        nodes: vec![id(2)],
    });
}

#[test]
fn a_primary_that_cannot_switch_over_fails_over_unless_moves_are_off() {
    let obstacles: [Change; 2] = [block_standby, |observation| observation.lose(1)];
    let switches: [Change; 3] = [
        |observation| observation.cluster.automatic = false,
        |observation| observation.cluster.replace_slow_nodes = false,
        |observation| black_holes(observation, &[]),
    ];
    for obstacle in obstacles {
        let mut observation = with(&TO_PRIMARY);
        assert_eq!(next_primary(&observation), None);
        obstacle(&mut observation);
        assert_eq!(next_primary(&observation), Some(id(2)));
        assert!(steady_plan(&observation).why.contains("MTU black hole"));
        for switch in switches {
            let mut observation = observation.clone();
            switch(&mut observation);
            let phase = steady_plan(&observation).phase;
            assert!(
                matches!(phase, Phase::ReplacingSynchronous | Phase::Suspected),
                "{phase:?}"
            );
        }
    }
}

#[test]
fn a_failover_passes_over_a_standby_behind_a_black_hole() {
    for (lost, successor) in [(TO_STANDBY, 3), (TO_REPLICA, 2)] {
        let view = healthy_view().with_synchronous([id(2), id(3)].into());
        let mut observation = observed(Some(view));
        black_holes(&mut observation, &lost);
        observation.lose(1);
        (2..=3).for_each(|at| observation.set_link(at, LinkState::Refused));
        assert_eq!(next_primary(&observation), Some(id(successor)));
    }
}

#[test]
fn a_node_behind_a_black_hole_becomes_the_standby_only_if_no_other_can() {
    let first = standby_core::View::first(healthy_view().cluster_id, id(1));
    for (lost, standby) in [(TO_STANDBY, 3), (TO_REPLICA, 2)] {
        let mut observation = observed(Some(first.clone()));
        black_holes(&mut observation, &lost);
        assert_eq!(next_standbys(&mut observation), Some(vec![id(standby)]));
    }
    let mut observation = observed(Some(first));
    black_holes(&mut observation, &ALL);
    assert_eq!(next_standbys(&mut observation), Some(vec![id(2)]));

    let mut observation = with(&TO_REPLICA);
    observation.cluster.synchronous_standbys = 2;
    assert_eq!(next_standbys(&mut observation), None);
}

#[test]
fn neither_a_preference_nor_a_request_promotes_a_node_behind_a_black_hole() {
    let mut observation = with(&TO_REPLICA);
    observation.cluster.policy.nodes = vec!["db-3".into()];
    assert_eq!(steady_plan(&observation).phase, Phase::Healthy);
    observation.annotate("standby.dev/switchover", "db-3@2");
    let plan = planned(&observation);
    let (outcome, reason) = request_outcome(&plan);
    assert_eq!(outcome, Outcome::Refused);
    assert!(reason.contains("db-3 has an MTU black hole"), "{reason}");
}
