//! Copies that share a host move apart once another can take them.

use std::collections::BTreeSet;

use serde_json::json;
use standby_api::reasons::{EventType, Phase};

use crate::simulation::{Host, Sim};

const STUCK_MS: u64 = 300_000;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A cluster on one host, with local volumes and with ones that can move.
fn on_one_host(instances: i32) -> [Sim; 2] {
    [true, false].map(|is_local| {
        let mut sim = Sim::create(instances, 1);
        (sim.local_volumes, sim.shares_hosts) = (is_local, true);
        sim.settle();
        sim.writes.blocked = 0;
        sim
    })
}

fn add_hosts(sim: &mut Sim, count: usize) {
    for _ in 0..count {
        let name = format!("host-{}", sim.hosts.len() + 1);
        sim.set_host(&name, |_| Host::Ready);
    }
}

fn hosts_used(sim: &Sim) -> usize {
    let hosts = sim.pods.keys().map(|name| sim.host_of(name));
    hosts.collect::<BTreeSet<_>>().len()
}

#[track_caller]
fn assert_waits(sim: &Sim, why: &str) {
    let next = json!(sim.status().next).to_string();
    assert!(
        next.contains("to another host") && next.contains(why),
        "{next}"
    );
}

/// Checks that a day and a new operator change nothing, and raise no warning.
#[track_caller]
fn assert_rests(sim: &mut Sim) {
    assert_rests_for(sim, DAY_MS);
}

#[track_caller]
fn assert_rests_for(sim: &mut Sim, duration_ms: u64) {
    let before = (sim.pod_deletions, sim.pvc_deletions.len());
    sim.advance(duration_ms);
    sim.restart_operator();
    sim.settle_with(|sim| {
        let mut events = sim.events.iter();
        let is_silent = events.all(|event| event.kind == EventType::Normal);
        assert!(is_silent, "{}", sim.text);
    });
    let after = (sim.pod_deletions, sim.pvc_deletions.len());
    assert_eq!(after, before, "{}", sim.text);
    assert_eq!(sim.condition("Ready"), "True/ClusterIsReady");
    assert_eq!(sim.condition("Stalled"), "False/Progressing");
}

#[test]
fn one_host_is_silent() {
    for mut sim in on_one_host(3) {
        assert_rests(&mut sim);
        assert_eq!(sim.condition("Safe"), "False/SingleHost");
        assert!(sim.round().plan.deferred.is_empty());
    }
}

#[test]
fn copies_move_apart_while_writes_go_on() {
    for mut sim in on_one_host(3) {
        let primary = sim.primary();
        add_hosts(&mut sim, 2);
        sim.settle_checked();
        assert_eq!(hosts_used(&sim), 3, "{}", sim.text);
        assert_eq!(sim.condition("Safe"), "True/CanFailOver");
        assert_eq!((sim.primary(), sim.writes.blocked), (primary, 0));
        let replaced = if sim.local_volumes { 2 } else { 0 };
        assert_eq!((sim.pod_deletions, sim.pvc_deletions.len()), (2, replaced));
        assert_rests(&mut sim);
    }
}

#[test]
fn copies_move_apart_despite_an_interruption_at_any_step() {
    for mut sim in on_one_host(3) {
        add_hosts(&mut sim, 2);
        sim.assert_survives_interruptions(|sim| hosts_used(sim) == 3);
    }
}

#[test]
fn copies_of_an_earlier_release_move_apart() {
    for mut sim in on_one_host(3) {
        for name in sim.specified_nodes() {
            sim.pvc_mut(&name).hosts_at_creation = None;
            sim.pods.get_mut(&name).unwrap().hosts_at_creation = None;
        }
        add_hosts(&mut sim, 2);
        sim.settle_checked();
        assert_eq!(hosts_used(&sim), 3, "{}", sim.text);
    }
}

#[test]
fn a_pod_returns_after_a_drain() {
    let [_, mut sim] = on_one_host(3);
    add_hosts(&mut sim, 2);
    sim.settle_checked();
    let host = sim.host_of("db-3");
    sim.set_host(&host, |_| Host::Cordoned);
    sim.delete_pod("db-3");
    sim.settle_in(Phase::Healthy);
    assert_eq!(hosts_used(&sim), 2);
    sim.set_host(&host, |_| Host::Ready);
    sim.settle_checked();
    assert_eq!(hosts_used(&sim), 3, "{}", sim.text);
}

#[test]
fn only_the_first_copy_leaves_outside_the_maintenance_window() {
    for mut sim in on_one_host(3) {
        sim.set_window(false);
        add_hosts(&mut sim, 2);
        sim.settle_checked();
        sim.advance(600_000);
        sim.settle_checked();
        assert_eq!(hosts_used(&sim), 2, "{}", sim.text);
        assert_eq!(sim.condition("Safe"), "True/CanFailOver");
        sim.set_window(true);
        sim.settle_checked();
        assert_eq!(hosts_used(&sim), 3, "{}", sim.text);
    }
}

#[test]
fn a_host_that_cannot_take_the_pod_is_not_tried_again_at_once() {
    // The scheduler counts a full host, so the pod stays pending. It ignores an excluded one.
    let obstacles: [fn(&mut Sim); 2] = [
        |sim| _ = sim.host_memory.insert("host-2".into(), 0),
        |sim| _ = sim.excluded_hosts.insert("host-2".into()),
    ];
    for obstacle in obstacles {
        for mut sim in on_one_host(3) {
            sim.patch(&json!({"resources": {"limits": {"memory": "2Gi"}}}));
            sim.settle();
            sim.writes.blocked = 0;
            let before = sim.pods.clone();
            obstacle(&mut sim);
            add_hosts(&mut sim, 1);
            sim.settle_checked();
            sim.advance(STUCK_MS);
            sim.settle_checked();
            assert_rests_for(&mut sim, HOUR_MS / 2);
            let pods = sim.pods.iter();
            let replaced = pods.filter(|(name, pod)| before[*name].uid != pod.uid);
            assert_eq!((replaced.count(), hosts_used(&sim)), (1, 1), "{}", sim.text);
            assert_waits(&sim, "add a host, or delete");
            assert_eq!(sim.writes.blocked, 0);

            add_hosts(&mut sim, 1);
            sim.settle_checked();
            sim.advance(STUCK_MS);
            sim.settle_checked();
            assert_rests_for(&mut sim, HOUR_MS / 2);
            assert_eq!(hosts_used(&sim), 2, "{}", sim.text);
        }
    }
}

#[test]
fn a_full_host_is_tried_at_doubling_intervals_until_it_has_room() {
    for mut sim in on_one_host(3) {
        sim.host_memory.insert("host-2".into(), 0);
        add_hosts(&mut sim, 1);
        let pass_hours = |sim: &mut Sim, hours: u64| {
            for _ in 0..hours {
                for step_ms in [STUCK_MS, HOUR_MS - STUCK_MS] {
                    sim.settle_checked();
                    sim.advance(step_ms);
                }
            }
        };
        pass_hours(&mut sim, 12);
        // An attempt deletes the working pod, and then the pending one.
        let attempts = sim.pod_deletions / 2;
        assert!((2..=5).contains(&attempts), "{attempts}\n{}", sim.text);
        assert_eq!(hosts_used(&sim), 1);
        sim.host_memory.clear();
        pass_hours(&mut sim, 14);
        assert_eq!((hosts_used(&sim), sim.writes.blocked), (2, 0));
    }
}

#[test]
fn a_pod_whose_successor_is_refused_stays_and_stalls_nothing() {
    let [_, mut sim] = on_one_host(3);
    sim.refused.insert(sim.pods["db-1"].image.clone());
    add_hosts(&mut sim, 2);
    sim.settle_checked();
    assert_eq!(sim.pod_deletions, 0);
    assert_eq!(sim.condition("Stalled"), "False/Progressing");
    assert_waits(&sim, "a policy refuses");
    sim.refused.clear();
    sim.advance(30_000);
    sim.settle_checked();
    assert_eq!(hosts_used(&sim), 3, "{}", sim.text);
}

#[test]
fn two_nodes_stay_until_a_third_is_added() {
    for mut sim in on_one_host(2) {
        add_hosts(&mut sim, 2);
        assert_rests(&mut sim);
        assert_waits(&sim, "raise spec.instances");
        sim.scale(3);
        sim.settle_in(Phase::Healthy);
        assert_eq!(hosts_used(&sim), 3, "{}", sim.text);
    }
}

#[test]
fn copies_stay_under_a_spread_that_the_user_has_relaxed() {
    let own = json!([{"topologyKey": "kubernetes.io/hostname", "maxSkew": 3,
        "whenUnsatisfiable": "DoNotSchedule"}]);
    for placement in [
        json!({"spread": {"hosts": "Preferred"}}),
        json!({"topologySpreadConstraints": own}),
    ] {
        for mut sim in on_one_host(3) {
            sim.patch(&json!({"placement": placement}));
            sim.settle();
            add_hosts(&mut sim, 2);
            assert_rests(&mut sim);
        }
    }
}
