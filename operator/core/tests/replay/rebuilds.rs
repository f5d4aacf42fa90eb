//! Scrubs, and the rebuilds of the volumes in which they find damage.

use standby_api::FailoverMode;

use crate::simulation::{Host, Sim};

/// Damages these nodes. Only the first has noticed.
fn damage(sim: &mut Sim, names: &[&str]) {
    sim.note(&format!("{names:?} are damaged"));
    for name in names {
        sim.damage(name);
    }
    sim.verify(names[0]);
}

#[test]
fn replicas_and_group_members_are_rebuilt_one_at_a_time_without_blocking_a_write() {
    let mut sim = Sim::with_group();
    damage(&mut sim, &["db-eu-1", "db-eu-3", "db-3"]);
    sim.settle_checked();
    assert!(sim.is_intact(), "{}", sim.text);
    assert_eq!(
        (sim.text.matches("- delete PVC").count(), sim.writes.blocked),
        (3, 0)
    );
}

#[test]
fn a_rebuild_survives_an_interruption_at_any_step() {
    for names in [
        &["db-1"][..],
        &["db-2"],
        &["db-3"],
        &["db-2", "db-1"],
        &["db-3", "db-2"],
    ] {
        let mut sim = Sim::new(3);
        damage(&mut sim, names);
        sim.assert_survives_interruptions(Sim::is_intact);
    }
}

#[test]
fn damage_on_every_node_deletes_nothing_even_if_unnoticed_at_first_and_during_a_class_change() {
    let mut sim = Sim::with_group();
    damage(&mut sim, &["db-3", "db-1", "db-2", "db-eu-1"]);
    sim.set_class(Some("fast"));
    sim.settle_checked();
    sim.advance(86_400_000);
    sim.settle_checked();
    assert_eq!(sim.last.matches("! DataDamaged").count(), 4);
    assert!(!sim.text.contains("delete"), "{}", sim.text);
}

#[test]
fn no_volume_is_removed_while_the_primary_is_damaged() {
    let removals: [fn(&mut Sim); 4] = [
        |sim| sim.scale(2),
        |sim| sim.set_group(0),
        |sim| sim.delete_pvc("db-3"),
        |sim| sim.delete_pvc("db-eu-1"),
    ];
    for remove in removals {
        let mut sim = Sim::with_group();
        // The primary keeps its role, and so no node is rebuilt.
        sim.edit().failover.mode = FailoverMode::Manual;
        damage(&mut sim, &["db-1"]);
        let volumes: Vec<String> = sim.volumes.keys().cloned().collect();
        remove(&mut sim);
        sim.settle();
        assert!(sim.volumes.keys().eq(&volumes), "{}", sim.text);
        sim.edit().failover.mode = FailoverMode::Automatic;
        sim.settle();
        let mut others = volumes.iter().skip(1);
        assert!(
            others.any(|id| !sim.volumes.contains_key(id)),
            "{}",
            sim.text
        );
    }
}

#[test]
fn a_deleted_pvc_keeps_its_pod_while_only_a_forced_promotion_is_left() {
    let mut sim = Sim::new(3);
    for name in ["db-1", "db-2"] {
        sim.set_host(&sim.host_of(name), Host::Gone);
    }
    sim.delete_pvc("db-3");
    sim.crash("db-3");
    sim.settle();
    assert!(sim.readable_volume("db-3").is_some(), "{}", sim.text);
}

#[test]
fn a_deleted_pvc_on_a_deleted_host_keeps_its_pod_while_no_primary_works() {
    let mut sim = Sim::create(3, 3);
    sim.local_volumes = true;
    sim.settle();
    for name in ["db-1", "db-2", "db-3"] {
        sim.set_host(&sim.host_of(name), Host::Gone);
    }
    sim.delete_pvc("db-3");
    sim.delete_pod("db-3");
    sim.settle();
    sim.advance(120_000);
    sim.settle();
    assert!(sim.volume("db-3").is_some(), "{}", sim.text);
}

#[test]
fn a_damaged_member_and_one_whose_pvc_is_deleted_do_not_wait_for_each_other() {
    let mut sim = Sim::with_group();
    damage(&mut sim, &["db-eu-1"]);
    sim.delete_pvc("db-eu-2");
    sim.settle();
    let is_done = sim.is_intact() && sim.pvcs.values().all(|pvc| !pvc.deleting);
    assert!(is_done, "{}", sim.text);
}

#[test]
fn two_nodes_only_report_damage() {
    let mut sim = Sim::new(2);
    damage(&mut sim, &["db-2"]);
    sim.settle_checked();
    assert!(sim.last.contains("! DataDamaged: db-2"));
    assert!(!sim.text.contains("delete"), "{}", sim.text);
}
