//! The endpoints of `NAME-ha` through upgrades and failures.

use standby_operator_core::plan::forwarders;

use crate::simulation::Sim;
use crate::simulation::operator::IMAGE;

/// Runs until the cluster settles, and returns each different set of nodes behind the Service. Only
/// pods whose image passes `forwards` have the feature.
fn endpoints(sim: &mut Sim, forwards: fn(&str) -> bool) -> Vec<String> {
    let mut seen = Vec::new();
    let mut record = |sim: &Sim| {
        let mut observation = sim.observe();
        for (name, facts) in &mut observation.nodes {
            if let Some(report) = &mut facts.report {
                report.forwards = forwards(&sim.pods[name].image);
            }
        }
        let nodes = forwarders(&observation, sim.operator.reconciler.tracker());
        seen.extend(nodes.map(|nodes| nodes.join(",")));
    };
    record(sim);
    sim.settle_with(record);
    seen.dedup();
    seen
}

#[test]
fn upgrade_from_a_release_without_forwarding_adds_only_replaced_nodes() {
    let mut sim = Sim::new(3);
    sim.set_image("2");
    let seen = endpoints(&mut sim, |image| image != IMAGE);
    assert_eq!(seen, ["", "db-3", "db-2,db-3", "db-2", "db-1,db-2"]);
}

#[test]
fn rolling_update_never_empties_the_service() {
    let mut sim = Sim::new(3);
    sim.set_image("2");
    let seen = endpoints(&mut sim, |_| true);
    assert!(seen.len() > 3 && !seen.contains(&String::new()), "{seen:?}");
}

#[test]
fn failover_keeps_the_replica_and_removes_the_promoted_node() {
    let mut sim = Sim::new(3);
    sim.crash("db-1");
    let seen = endpoints(&mut sim, |_| true);
    assert_eq!(sim.primary(), "db-2");
    assert_eq!(seen[0], "db-2,db-3");
    assert!(seen.iter().all(|nodes| nodes.contains("db-3")), "{seen:?}");
    assert_eq!(seen.last().unwrap(), "db-1,db-3");
}
