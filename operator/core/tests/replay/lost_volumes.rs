//! What the status offers once every volume has been rolled back or lost.

use serde_json::json;
use standby_api::OptionStatus;
use standby_api::reasons::Phase;

use crate::simulation::Sim;

fn option<'a>(sim: &'a Sim, action: &str) -> Option<&'a OptionStatus> {
    let mut options = sim.status().options.iter();
    options.find(|option| option.action == action)
}

fn lose_volumes(sim: &mut Sim) {
    sim.pods.clear();
    sim.pvcs.values_mut().for_each(|pvc| pvc.volume = None);
    sim.restart_operator();
}

/// Does what a backup tool does that restores the resource, its view and its status, but no volume.
fn restore_objects(sim: &mut Sim) {
    lose_volumes(sim);
    sim.resource.metadata.uid = Some("restored".into());
}

#[test]
fn the_loss_of_all_volumes_has_the_same_size_whenever_the_operator_restarts() {
    let mut sim = Sim::new(3);
    let committed = sim.status().committed.as_ref().unwrap().index;
    assert!(committed > 0);
    restore_objects(&mut sim);
    for _ in 0..8 {
        sim.step();
        sim.restart_operator();
        let mut settled = sim.clone();
        settled.settle_in(Phase::FailoverBlocked);
        let offer = option(&settled, "acceptDataLoss").unwrap();
        assert_eq!(offer.loses_up_to, Some(committed));
        assert!(offer.cost.contains("PERHAPS MORE"), "{}", offer.cost);
    }
}

fn with_backups() -> Sim {
    let mut sim = Sim::new(3);
    let store = json!({"url": "s3://backups", "credentialsSecret": {"name": "s3"}});
    sim.set_field(
        "backup",
        json!({"store": store, "onCreate": "RestoreIfPresent"}),
    );
    sim.settle_in(Phase::Healthy);
    assert_eq!(option(&sim, "restore"), None);
    // The simulated archiver lists no catalog, so the status gets a base backup here.
    let backup = sim
        .resource
        .status
        .as_mut()
        .and_then(|status| status.backup.as_mut());
    backup.expect("the status of the backups").archived_index = Some(1);
    sim
}

#[test]
fn a_cluster_without_volumes_is_offered_its_backup_first() {
    let mut sim = with_backups();
    lose_volumes(&mut sim);
    sim.settle();
    let status = sim.status();
    let first = status
        .options
        .first()
        .unwrap_or_else(|| panic!("{}", sim.text));
    let location = "s3://backups/shop/db";
    for part in [
        location,
        "only once that has worked",
        "delete the cluster and its PVCs",
    ] {
        assert!(first.cost.contains(part), "{}", first.cost);
    }
    assert_eq!(
        first.command.as_deref(),
        Some("kubectl standby restore NEW-NAME --from db -n shop --replaces-source --apply --wait")
    );
    let mut conditions = status.conditions.iter();
    assert!(conditions.any(|found| found.type_ == "Stalled" && found.message.contains(location)));
}

#[test]
fn no_deletion_is_advised_while_a_volume_may_have_data() {
    let mut sim = with_backups();
    lose_volumes(&mut sim);
    sim.partitioned.insert("db-3".into());
    sim.settle_in(Phase::FailoverBlocked);
    let cost = &option(&sim, "restore").unwrap().cost;
    assert!(!cost.contains("delete"), "{cost}");
}
