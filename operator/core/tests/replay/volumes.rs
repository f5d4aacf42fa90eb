//! Volumes that grow, or move to another storage class.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_api::reasons::Phase;

use crate::simulation::Sim;

impl Sim {
    fn in_class(&self, class: &str) -> usize {
        let pvcs = self.pvcs.values();
        pvcs.filter(|pvc| pvc.class.as_deref() == Some(class))
            .count()
    }

    /// Checks that at most one node is being rebuilt, and that the primary and its standbys have their copies.
    fn assert_redundant(&self) {
        let rebuilt = self.specified_nodes().into_iter().filter(|name| {
            let pvc = self.pvcs.get(name);
            pvc.is_none_or(|pvc| pvc.deleting || pvc.volume.is_none())
        });
        assert!(rebuilt.count() <= 1, "{}", self.text);
        let standbys = self.spec().synchronous_standbys;
        assert!(self.copies() > standbys, "{}", self.text);
    }

    fn step_checked(&mut self) {
        self.step();
        self.assert_redundant();
    }

    /// Settles under that check, and returns the number of steps until the last change.
    pub fn settle_checked(&mut self) -> usize {
        let steps = self.settle_with(Self::assert_redundant);
        self.settle_in(Phase::Healthy);
        steps
    }

    /// Restarts the operator at each step of the pending work, alone or while one node crashes or is
    /// partitioned, and checks every settled result.
    pub fn assert_survives_interruptions(mut self, is_done: fn(&Self) -> bool) {
        for _ in 0..self.clone().settle_checked() {
            let nodes = self.pvcs.keys();
            let faults = nodes.flat_map(|name| [Some((name, true)), Some((name, false))]);
            for fault in faults.chain([None]) {
                let mut sim = self.clone();
                sim.note(&format!("a new operator, and {fault:?}"));
                sim.restart_operator();
                match fault {
                    Some((name, true)) => sim.crash(name),
                    Some((name, false)) => _ = sim.partitioned.insert(name.clone()),
                    None => {}
                }
                (0..4).for_each(|_| sim.step_checked());
                sim.partitioned.clear();
                sim.settle_checked();
                assert!(is_done(&sim), "{}", sim.text);
            }
            self.step_checked();
        }
    }
}

#[test]
fn a_class_change_replaces_replicas_first_and_blocks_writes_only_for_its_switchover() {
    let mut sim = Sim::new(3);
    let mut update = sim.clone();
    sim.set_class(Some("fast"));
    sim.settle_checked();
    assert_eq!(sim.in_class("fast"), 3);
    update.set_image("2");
    update.settle();
    assert_eq!(sim.writes.blocked, update.writes.blocked);
    sim.assert_transcript("storage_class");
}

#[test]
fn a_class_change_survives_an_interruption_at_any_step() {
    let mut sim = Sim::new(3);
    sim.set_class(Some("fast"));
    sim.assert_survives_interruptions(|sim| sim.in_class("fast") == 3);
}

#[test]
fn a_class_change_waits_for_its_window_and_covers_groups_during_an_update() {
    let mut sim = Sim::with_group();
    sim.set_window(false);
    sim.set_class(Some("fast"));
    sim.set_image("2");
    sim.settle_checked();
    assert_eq!(sim.in_class("fast"), 0);
    sim.set_window(true);
    sim.settle_checked();
    assert_eq!(sim.in_class("fast"), 6, "{}", sim.text);
}

#[test]
fn a_class_that_cannot_provision_stops_after_the_first_and_can_be_changed_back() {
    for old in [None, Some("slow")] {
        let mut sim = Sim::create(4, 5);
        sim.set_class(old);
        sim.settle();
        let view = sim.recorded();
        let blocked = sim.writes.blocked;
        sim.broken.insert("bad".into());
        sim.set_class(Some("bad"));
        sim.settle_checked();
        sim.advance(3_600_000);
        sim.settle_checked();
        assert_eq!(sim.in_class("bad"), 1);
        assert!(
            sim.last.contains("class bad: db-4 has no volume yet"),
            "{}",
            sim.text
        );
        sim.set_window(false);
        sim.set_class(old);
        sim.settle_checked();
        assert_eq!((sim.in_class("bad"), sim.copies()), (0, 4));
        assert_eq!((sim.recorded(), sim.writes.blocked), (view, blocked));
    }
}

#[test]
fn nothing_is_deleted_for_a_missing_class_or_without_a_spare_node() {
    for (nodes, class, why) in [
        (3, "missing", "does not exist"),
        (2, "fast", "needs 3 unfenced nodes"),
        (1, "fast", "needs 3 unfenced nodes"),
    ] {
        let mut sim = Sim::new(nodes);
        sim.set_class(Some(class));
        sim.settle();
        assert!(
            sim.last.contains(why) && !sim.text.contains("delete"),
            "{}",
            sim.text
        );
        sim.set_class(Some("fast"));
        sim.scale(3);
        sim.settle();
        assert_eq!(sim.in_class("fast"), 3, "{}", sim.text);
    }
}

#[test]
fn all_volumes_follow_the_fullest_up_to_the_maximum_and_are_recreated_at_that_size() {
    let mut sim = Sim::with_group();
    sim.edit().storage.max_size = Some(Quantity("4Gi".into()));

    for (used_mib, gib) in [(810, 1), (830, 2), (1_700, 3), (2_500, 4), (4_000, 4)] {
        sim.volume_mut("db-eu-2").used_bytes = used_mib << 20;
        sim.restart_operator();
        sim.settle_checked();
        assert!(
            sim.pvcs.values().all(|pvc| pvc.bytes == gib << 30),
            "{}",
            sim.text
        );
    }
    assert!(sim.last.contains("has reached storage.maxSize"));
    sim.text.clear();
    sim.set_class(Some("fast"));
    sim.settle_checked();
    assert_eq!(sim.in_class("fast"), 6);
    assert!(sim.pvcs.values().all(|pvc| pvc.bytes == 4 << 30));
    assert!(!sim.text.contains("expand"), "{}", sim.text);
}

#[test]
fn a_class_change_with_two_standbys_needs_four_nodes_and_keeps_three_copies() {
    for (nodes, moved) in [(3, 0), (4, 4)] {
        let mut sim = Sim::new(nodes);
        sim.edit().synchronous_standbys = 2;
        sim.settle();
        sim.set_class(Some("fast"));
        sim.settle_checked();
        assert_eq!(sim.in_class("fast"), moved, "{}", sim.text);
        assert_eq!(sim.recorded().unwrap().synchronous.len(), 2);
    }
}

#[test]
fn a_class_whose_volumes_are_too_small_for_the_data_deletes_nothing() {
    let mut sim = Sim::new(3);
    sim.edit().storage.size.0 = "5Gi".into();
    sim.settle();
    sim.volumes
        .values_mut()
        .for_each(|volume| volume.used_bytes = 300 << 20);
    sim.edit().storage.size.0 = "1Gi".into();
    sim.set_class(Some("fast"));
    sim.settle();
    let is_blocked = sim.last.contains("! VolumeReplacementBlocked")
        && sim.last.contains("needs a volume of 1241 MiB");
    assert!(is_blocked && sim.pvc_deletions.is_empty(), "{}", sim.text);
    sim.edit().storage.size.0 = "2Gi".into();
    sim.settle_checked();
    assert_eq!(sim.in_class("fast"), 3, "{}", sim.text);
    assert!(sim.pvcs.values().all(|pvc| pvc.bytes == 2 << 30));
}

#[test]
fn a_new_pvc_is_as_large_as_those_that_were_expanded_by_hand() {
    let mut sim = Sim::new(3);
    sim.pvcs.values_mut().for_each(|pvc| pvc.bytes = 3 << 30);
    sim.scale(4);
    sim.set_group(1);
    sim.delete_pvc("db-3");
    sim.settle_in(Phase::Healthy);
    let sizes: Vec<u64> = sim.pvcs.values().map(|pvc| pvc.bytes >> 30).collect();
    assert_eq!(sizes, [3; 5], "{}", sim.text);
}
