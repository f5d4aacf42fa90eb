//! The endpoints of `NAME-ha` through updates and failures.

use standby_operator_core::plan::forwarders;

use crate::simulation::Sim;

/// Runs until the cluster settles, and returns each different set of nodes behind the Service.
fn endpoints(sim: &mut Sim) -> Vec<String> {
    let mut seen = Vec::new();
    let mut record = |sim: &Sim| {
        let mut observation = sim.observe();
        for facts in observation.nodes.values_mut() {
            if let Some(report) = &mut facts.report {
                report.forwards = true;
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
fn rolling_update_never_empties_the_service() {
    let mut sim = Sim::new(3);
    sim.set_image("2");
    let seen = endpoints(&mut sim);
    assert!(seen.len() > 3 && !seen.contains(&String::new()), "{seen:?}");
}

#[test]
fn failover_keeps_the_replica_and_removes_the_promoted_node() {
    let mut sim = Sim::new(3);
    sim.crash("db-1");
    let seen = endpoints(&mut sim);
    assert_eq!(sim.primary(), "db-2");
    assert_eq!(seen[0], "db-2,db-3");
    assert!(seen.iter().all(|nodes| nodes.contains("db-3")), "{seen:?}");
    assert_eq!(seen.last().unwrap(), "db-1,db-3");
}
