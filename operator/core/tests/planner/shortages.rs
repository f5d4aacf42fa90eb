//! A primary that lacks CPU or loses packets: when it is named, and when another node takes over.

use standby_core::{Latency, Micros};
use standby_operator_core::model::{CpuPressure, LinkLoss, Observation, Pressure};

use super::{Change, planned};
use crate::support::{ObservationExt, healthy_view, observed};

const MOVES: &str = "db-2 replaces it";
const NO_NODE: &str = "no faster node can take its role";

fn seconds(seconds: u64) -> Micros {
    Micros::from_millis(seconds * 1_000)
}

pub fn cpu(observation: &mut Observation, serial: u32) -> &mut CpuPressure {
    let pressure = &mut observation.report_of(serial).pressure;
    pressure.cpu.get_or_insert(CpuPressure {
        used: 20,
        host_idle: 1_500,
        ..CpuPressure::default()
    })
}

/// Sets what `from` has sent to `to`. From 2 % on, the loss has lasted.
pub fn link(observation: &mut Observation, (from, to): (u32, u32), lost: u64, sent: u64) {
    let links = &mut observation.report_of(from).pressure.links;
    let peer = format!("db-{to}");
    links.retain(|link| link.peer != peer);
    links.push(LinkLoss {
        peer,
        sent,
        lost,
        lossy_for: seconds(if lost * 50 >= sent { 20 } else { 0 }),
    });
}

fn set_latency(observation: &mut Observation, follower: usize, mean_ms: u64) {
    observation.report_of(1).peers[follower - 2].latency = Some(Latency {
        mean: Micros::from_millis(mean_ms),
        slow_for: seconds(20),
        stalled: false,
    });
}

/// Every node has CPU to spare and loses nothing, but the primary sees both followers as slow.
fn baseline(observation: &mut Observation) {
    for from in 1..=3 {
        cpu(observation, from);
        for to in (1..=3).filter(|to| *to != from) {
            link(observation, (from, to), 0, 1_000);
        }
    }
    set_latency(observation, 2, 30);
    set_latency(observation, 3, 15);
}

pub fn throttled(observation: &mut Observation) {
    baseline(observation);
    let primary = cpu(observation, 1);
    (primary.limit, primary.used) = (Some(40), 40);
    (primary.throttled_for, primary.starved_for) = (seconds(20), seconds(20));
}

pub fn starved(observation: &mut Observation) {
    baseline(observation);
    let primary = cpu(observation, 1);
    (primary.used, primary.host_idle, primary.starved_for) = (40, 0, seconds(20));
}

/// The primary's host drops 5 % of the incoming packets.
pub fn lossy(observation: &mut Observation) {
    baseline(observation);
    link(observation, (2, 1), 50, 1_000);
    link(observation, (3, 1), 55, 1_000);
}

/// Checks the outlook of the primary after each change. `None` if the primary is not named.
#[track_caller]
fn check(fault: Change, finding: &str, cases: &[(Change, Option<&str>)]) {
    for (number, (change, outlook)) in cases.iter().enumerate() {
        let mut observation = observed(Some(healthy_view()));
        fault(&mut observation);
        change(&mut observation);
        let slow = planned(&observation).slow_nodes;
        let primary = slow.iter().find(|node| node.name == "db-1");
        assert_eq!(
            primary.map(ToString::to_string),
            outlook.map(|outlook| format!("db-1 {finding}: {outlook}")),
            "case {number}"
        );
    }
}

#[test]
fn a_throttled_primary_moves_only_to_nodes_with_a_higher_limit() {
    let shared = "no other node reports a much higher limit, so raise spec.resources.limits.cpu";
    let cases: [(Change, _); 12] = [
        (|_| {}, Some(MOVES)),
        (
            |observation| (2..=3).for_each(|at| cpu(observation, at).limit = Some(80)),
            Some(MOVES),
        ),
        (
            |observation| (2..=3).for_each(|at| cpu(observation, at).limit = Some(40)),
            Some(shared),
        ),
        // Nodes of an earlier release.
        (
            |observation| {
                (2..=3).for_each(|at| observation.report_of(at).pressure = Pressure::default());
            },
            Some(shared),
        ),
        (
            |observation| cpu(observation, 2).limit = Some(79),
            Some(NO_NODE),
        ),
        (
            |observation| cpu(observation, 3).starved_for = seconds(3),
            Some(NO_NODE),
        ),
        (
            |observation| set_latency(observation, 3, 130),
            Some(NO_NODE),
        ),
        (
            |observation| observation.cluster.wanted.truncate(2),
            Some(NO_NODE),
        ),
        (
            |observation| observation.cluster.automatic = false,
            Some("failover.mode is Manual"),
        ),
        (
            |observation| cpu(observation, 1).throttled_for = seconds(14),
            Some("db-2 takes over if this lasts"),
        ),
        (
            |observation| cpu(observation, 1).throttled_for = seconds(4),
            None,
        ),
        // The limit has been lifted.
        (
            |observation| {
                (cpu(observation, 1).limit, cpu(observation, 1).starved_for) = (None, seconds(0));
            },
            None,
        ),
    ];
    check(
        throttled,
        "is throttled at its CPU limit of 40 millicores",
        &cases,
    );
}

#[test]
fn a_starved_primary_is_slow_only_if_another_node_could_get_far_more() {
    let hidden = "its host has idle CPUs, so a limit outside the pod may hold every node";
    let cases: [(Change, _); 6] = [
        (|_| {}, Some(MOVES)),
        (
            |observation| cpu(observation, 1).host_idle = 1_500,
            Some(hidden),
        ),
        (
            |observation| cpu(observation, 3).host_idle = 100,
            Some(NO_NODE),
        ),
        (
            |observation| (2..=3).for_each(|at| cpu(observation, at).host_idle = 100),
            None,
        ),
        (
            |observation| (2..=3).for_each(|at| cpu(observation, at).limit = Some(100)),
            None,
        ),
        // Greedy clients make it use all of its host.
        (
            |observation| {
                (cpu(observation, 1).used, cpu(observation, 1).starved_for) = (2_000, seconds(0));
            },
            None,
        ),
    ];
    check(
        starved,
        "waits for a CPU, and gets only 40 millicores",
        &cases,
    );
}

#[test]
fn a_lossy_primary_moves_only_if_the_link_between_its_successors_is_clean() {
    let unknown = "no link between other nodes is known to be better";
    let cases: [(Change, _); 12] = [
        (|_| {}, Some(MOVES)),
        // One of the links loses in the other direction.
        (
            |observation| {
                link(observation, (2, 1), 0, 1_000);
                link(observation, (1, 2), 50, 1_000);
            },
            Some(MOVES),
        ),
        (
            |observation| link(observation, (2, 3), 6, 1_000),
            Some(MOVES),
        ),
        (
            |observation| link(observation, (2, 3), 7, 1_000),
            Some(unknown),
        ),
        (
            |observation| link(observation, (3, 2), 50, 1_000),
            Some(unknown),
        ),
        (
            |observation| link(observation, (3, 2), 0, 199),
            Some(unknown),
        ),
        (
            |observation| observation.report_of(1).pressure.traffic_bytes_per_second = 8 << 20,
            Some("its own traffic may be the cause, and would follow the role"),
        ),
        (
            |observation| observation.report_of(2).pressure.is_crowded = true,
            Some("many clients are reconnecting, which slows any node"),
        ),
        // In each of these, one follower's host may be to blame.
        (|observation| link(observation, (3, 1), 0, 1_000), None),
        (
            |observation| observation.report_of(3).pressure = Pressure::default(),
            None,
        ),
        (
            |observation| observation.pod_of(3).host = Some("host-2".into()),
            None,
        ),
        (
            |observation| observation.pod_of(3).host = Some("host-1".into()),
            None,
        ),
    ];
    check(
        lossy,
        "loses 5.0 % of the packets to or from its followers",
        &cases,
    );
}

#[test]
fn a_shared_limit_hides_neither_packet_loss_nor_a_slow_disk() {
    let slow_disk: Change = |observation| {
        baseline(observation);
        for peer in &mut observation.report_of(1).peers {
            peer.latency.as_mut().expect("set").slow_for = seconds(0);
        }
        observation.report_of(1).sync_latency = Some(Latency {
            mean: Micros::from_millis(200),
            slow_for: seconds(20),
            stalled: false,
        });
    };
    for fault in [lossy, slow_disk] {
        let mut observation = observed(Some(healthy_view()));
        fault(&mut observation);
        (1..=3).for_each(|at| cpu(&mut observation, at).limit = Some(40));
        cpu(&mut observation, 1).throttled_for = seconds(20);
        let slow = planned(&observation).slow_nodes;
        let outlooks: Vec<_> = slow
            .iter()
            .map(|node| (&*node.name, &*node.outlook))
            .collect();
        assert_eq!(outlooks, [("db-1", MOVES)]);
    }
}

#[test]
fn followers_are_not_blamed_for_the_shortage_of_the_primary() {
    for fault in [throttled, starved, lossy] {
        let mut observation = observed(Some(healthy_view()));
        fault(&mut observation);
        let named = |observation: &Observation| -> Vec<String> {
            let slow = planned(observation).slow_nodes.into_iter();
            slow.map(|node| node.name).collect()
        };
        assert_eq!(named(&observation), ["db-1"]);
        set_latency(&mut observation, 2, 66);
        assert_eq!(named(&observation), ["db-2", "db-1"]);
    }
}

#[test]
fn only_a_lasting_shortage_starts_a_reconcile() {
    let mut observation = observed(Some(healthy_view()));
    let mut differs = |change: Change| {
        let before = observation.report_of(1).clone();
        change(&mut observation);
        observation.report_of(1).differs_significantly(&before)
    };
    assert!(!differs(
        |observation| cpu(observation, 1).throttled_for = seconds(4)
    ));
    assert!(differs(
        |observation| cpu(observation, 1).throttled_for = seconds(5)
    ));
    assert!(!differs(|observation| cpu(observation, 1).used = 900));
    assert!(!differs(|observation| link(observation, (1, 2), 1, 1_000)));
    assert!(differs(|observation| link(observation, (1, 2), 50, 1_000)));
    assert!(!differs(|observation| link(observation, (1, 2), 60, 900)));
}
