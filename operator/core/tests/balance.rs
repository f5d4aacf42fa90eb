//! The roles of many clusters, each a [simulation](crate::simulation) on the same three hosts.

use std::mem::swap;

use serde_json::json;
use standby_api::reasons::Phase;
use standby_operator_core::reconciler::balance::Balance;

use crate::simulation::{Host, Sim};

const HOSTS: [&str; 3] = ["host-1", "host-2", "host-3"];

struct Fleet {
    clusters: Vec<Sim>,
    balance: Balance<String>,
}

impl Fleet {
    /// Creates all clusters at once. Each host is in the zone at its position in `zones`.
    fn new(count: usize, zones: &[&str], rebalances: bool) -> Self {
        let cluster = |number| {
            let mut sim = Sim::create(3, 3);
            sim.resource.metadata.namespace = Some(format!("n{number}"));
            let pairs = HOSTS.iter().zip(zones);
            sim.zones = pairs
                .map(|(&host, &zone)| (host.into(), zone.into()))
                .collect();
            sim
        };
        let mut fleet = Self {
            clusters: (0..count).map(cluster).collect(),
            balance: Balance::new(rebalances),
        };
        fleet.run(10, 0);
        fleet
    }

    fn run(&mut self, steps: usize, pause_ms: u64) {
        for _ in 0..steps {
            for cluster in &mut self.clusters {
                cluster.advance(pause_ms);
                swap(&mut cluster.balance, &mut self.balance);
                cluster.step();
                swap(&mut cluster.balance, &mut self.balance);
            }
            let is_moving = |sim: &&Sim| {
                matches!(
                    sim.phase(),
                    Phase::PreparingSwitchover | Phase::SwitchingOver
                )
            };
            assert!(self.clusters.iter().filter(is_moving).count() <= 1);
        }
    }

    /// Interrupts a host, and waits until its failure is no longer recent.
    fn outage(&mut self, host: &str) {
        for state in [Host::Down as fn(_) -> _, |_| Host::Ready] {
            for cluster in &mut self.clusters {
                cluster.set_host(host, state);
            }
            self.run(8, 0);
        }
        self.run(1, 600_000);
    }

    fn per_host(&self, node: fn(&Sim) -> String) -> [usize; 3] {
        let count = |host| {
            self.clusters
                .iter()
                .filter(|sim| sim.host_of(&node(sim)) == host)
                .count()
        };
        HOSTS.map(count)
    }

    fn primaries(&self) -> [usize; 3] {
        self.per_host(Sim::primary)
    }

    fn epochs(&self) -> Vec<u64> {
        let views = self.clusters.iter().filter_map(Sim::recorded);
        views.map(|view| view.epoch.0).collect()
    }
}

#[test]
fn many_clusters_are_even_after_their_creation_and_after_an_outage() {
    let count: usize = if cfg!(feature = "system-tests") {
        100
    } else {
        10
    };
    let is_even = |counts: [usize; 3]| counts.iter().all(|own| *own >= count / 3);
    let mut fleet = Fleet::new(count, &["a", "b", "c"], true);
    assert!(is_even(fleet.primaries()), "{:?}", fleet.primaries());
    let standbys = fleet.per_host(|sim| sim.status().synchronous[0].clone());
    assert!(
        standbys.iter().all(|own| 10 * own <= 4 * count),
        "{standbys:?}"
    );

    fleet.outage("host-1");
    assert_eq!(fleet.primaries()[0], 0);
    let evens_out = (0..count).any(|_| {
        fleet.run(10, 1_500);
        is_even(fleet.primaries())
    });
    assert!(evens_out, "{:?}", fleet.primaries());
    fleet.run(5, 0);
    let epochs = fleet.epochs();
    fleet.run(1, 600_000);
    fleet.run(5, 0);
    assert_eq!(fleet.epochs(), epochs, "no cluster moves again");
}

#[test]
fn zones_count_before_hosts() {
    assert_eq!(Fleet::new(6, &[], false).primaries(), [2, 2, 2]);
    assert_eq!(
        Fleet::new(8, &["a", "a", "b"], false).primaries(),
        [2, 2, 4]
    );
}

#[test]
fn a_primary_moves_only_if_the_operator_and_its_cluster_allow_it() {
    let moved = |rebalances, restrict: fn(&mut Sim)| {
        let mut fleet = Fleet::new(3, &["a", "b", "c"], rebalances);
        fleet.outage("host-1");
        fleet.clusters.iter_mut().for_each(restrict);
        fleet.run(12, 0);
        fleet.primaries()[0]
    };
    assert_eq!(moved(true, |_| {}), 1);
    assert_eq!(moved(false, |_| {}), 0);
    assert_eq!(moved(true, |sim| sim.set_window(false)), 0);
    assert_eq!(
        moved(true, |sim| sim
            .set_field("failover", json!({"mode": "Manual"}))),
        0
    );
    let prefer_primary = |sim: &mut Sim| {
        sim.set_field(
            "failover",
            json!({"preference": {"nodes": [sim.primary()]}}),
        );
    };
    assert_eq!(moved(true, prefer_primary), 0);
}
