//! `spec.deletionProtection`: volumes outlive the cluster, and are otherwise managed as usual.

use standby_api::Deletion;
use standby_api::reasons::Phase;

use crate::simulation::Sim;

fn protected() -> Sim {
    let mut sim = Sim::new(3);
    sim.edit().storage.deletion_policy = Deletion::Delete;
    sim.settle_in(Phase::Healthy);
    sim.edit().deletion_protection = true;
    sim.settle_in(Phase::Healthy);
    sim
}

#[test]
fn volumes_survive_a_deletion_that_no_operator_sees_and_are_adopted() {
    let mut sim = protected();
    let written = sim.acknowledged.len();
    sim.recreate_cluster();
    assert_eq!(sim.pvcs.len(), 3);
    sim.settle_in(Phase::Healthy);
    assert!(sim.acknowledged.len() > written);

    sim.edit().deletion_protection = false;
    sim.settle_in(Phase::Healthy);
    assert!(sim.pvcs.values().all(|pvc| pvc.owned));
}

#[test]
fn removed_nodes_still_lose_their_volumes() {
    let mut sim = protected();
    sim.scale(2);
    sim.settle_in(Phase::Healthy);
    assert_eq!(sim.pvcs.len(), 2);
}

#[test]
fn volumes_still_move_to_another_storage_class() {
    let mut sim = protected();
    sim.set_class(Some("fast"));
    sim.settle_checked();
    let mut pvcs = sim.pvcs.values();
    assert!(pvcs.all(|pvc| !pvc.owned && pvc.class.as_deref() == Some("fast")));
}
