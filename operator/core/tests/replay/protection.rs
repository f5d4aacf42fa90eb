//! `spec.deletionProtection`: volumes outlive the cluster, and are otherwise managed as usual.

use standby_api::reasons::Phase;
use standby_operator_core::tracker::Tracker;

use super::Sim;
use super::scenarios::settle_in;

fn protected() -> Sim {
    let mut sim = Sim::new(3);
    settle_in(&mut sim, Phase::Healthy);
    sim.cluster.protected = true;
    settle_in(&mut sim, Phase::Healthy);
    sim
}

#[test]
fn volumes_survive_a_deletion_that_no_operator_sees_and_are_adopted() {
    let mut sim = protected();
    let written = sim.acknowledged;
    sim.pvcs.retain(|_, pvc| !pvc.owned);
    assert_eq!(sim.pvcs.len(), 3);
    sim.pods.clear();
    (sim.recorded, sim.published) = (None, None);
    sim.incarnation += 1;
    sim.cluster.had_view = false;
    sim.tracker = Tracker::default();
    settle_in(&mut sim, Phase::Healthy);
    assert!(sim.acknowledged > written);

    sim.cluster.protected = false;
    settle_in(&mut sim, Phase::Healthy);
    assert!(sim.pvcs.values().all(|pvc| pvc.owned));
}

#[test]
fn removed_nodes_still_lose_their_volumes() {
    let mut sim = protected();
    sim.scale(2);
    settle_in(&mut sim, Phase::Healthy);
    assert_eq!(sim.pvcs.len(), 2);
}

#[test]
fn volumes_still_move_to_another_storage_class() {
    let mut sim = protected();
    sim.set_class(Some("fast"));
    sim.settle_checked();
    let mut pvcs = sim.pvcs.values();
    assert!(pvcs.all(|it| !it.owned && it.class.as_deref() == Some("fast")));
}
