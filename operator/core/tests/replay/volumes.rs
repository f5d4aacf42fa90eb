//! Volumes that grow, or move to another storage class.

use standby_api::reasons::Phase;
use standby_operator_core::model::DesiredResources;
use standby_operator_core::tracker::Tracker;

use super::scenarios::{assert_transcript, settle_in};
use super::{SETTLED_STEPS, STEPS_MAX, Sim};

impl Sim {
    fn change_storage(&mut self, change: impl Fn(&mut DesiredResources)) {
        let groups = self.cluster.groups.iter_mut().map(|it| &mut it.desired);
        groups.chain([&mut self.cluster.desired]).for_each(change);
    }

    pub(super) fn set_class(&mut self, class: Option<&str>) {
        self.note(&format!("the storage class is set to {class:?}"));
        self.change_storage(|desired| {
            desired.storage_class = class.map(str::to_owned);
            desired.storage_class_exists = class.map(|class| class != "missing");
        });
    }

    fn in_class(&self, class: &str) -> usize {
        let pvcs = self.pvcs.values();
        pvcs.filter(|it| it.class.as_deref() == Some(class)).count()
    }

    /// Steps once, and checks that at most one node is being rebuilt and that the primary and its
    /// standbys have their copies. Returns whether anything changed.
    fn step_checked(&mut self) -> bool {
        let (_, changed) = self.step();
        let members = self.cluster.groups.iter().flat_map(|it| &it.members);
        let rebuilt = self.cluster.wanted.iter().chain(members).filter(|name| {
            let pvc = self.pvcs.get(*name);
            pvc.is_none_or(|pvc| pvc.deleting || pvc.volume.is_none())
        });
        assert!(rebuilt.count() <= 1, "{}", self.text);
        assert!(
            self.copies() > self.cluster.synchronous_standbys,
            "{}",
            self.text
        );
        changed
    }

    /// Settles under those checks, and returns the number of steps until the last change.
    pub(super) fn settle_checked(&mut self) -> usize {
        let mut last = 0;
        for step in 1..STEPS_MAX {
            if self.step_checked() {
                last = step;
            } else if step - last >= SETTLED_STEPS {
                settle_in(self, Phase::Healthy);
                return last;
            }
        }
        panic!("the cluster never settles:\n{}", self.text);
    }

    /// Restarts the operator at each step of the pending work, alone or while one node crashes or is
    /// partitioned, and checks every settled result.
    pub(super) fn assert_survives_interruptions(mut self, is_done: fn(&Self) -> bool) {
        for _ in 0..self.clone().settle_checked() {
            let nodes = self.cluster.wanted.iter();
            let faults = nodes.flat_map(|name| [Some((name, true)), Some((name, false))]);
            for fault in faults.chain([None]) {
                let mut sim = self.clone();
                sim.note(&format!("a new operator, and {fault:?}"));
                sim.tracker = Tracker::default();
                match fault {
                    Some((name, true)) => sim.crash(name),
                    Some((name, false)) => _ = sim.partitioned.insert(name.clone()),
                    None => {}
                }
                (0..4).for_each(|_| _ = sim.step_checked());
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
    update.set_spec_hash("2");
    update.settle();
    assert_eq!(sim.writes.1, update.writes.1);
    assert_transcript("storage_class", &sim);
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
    sim.set_spec_hash("2");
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
        let view = sim.recorded.clone();
        let blocked = sim.writes.1;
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
        assert_eq!((sim.recorded, sim.writes.1), (view, blocked));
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
    sim.change_storage(|desired| desired.storage_max_bytes = Some(4 << 30));
    let volume = sim.id("db-eu-2").unwrap().volume.0;
    for (used_mib, gib) in [(810, 1), (830, 2), (1_700, 3), (2_500, 4), (4_000, 4)] {
        sim.volumes.get_mut(&volume).unwrap().used_bytes = used_mib << 20;
        sim.tracker = Tracker::default();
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
        sim.cluster.synchronous_standbys = 2;
        sim.settle();
        sim.set_class(Some("fast"));
        sim.settle_checked();
        assert_eq!(sim.in_class("fast"), moved, "{}", sim.text);
        assert_eq!(sim.recorded.unwrap().synchronous.len(), 2);
    }
}

#[test]
fn a_class_whose_volumes_are_too_small_for_the_data_deletes_nothing() {
    let mut sim = Sim::new(3);
    sim.change_storage(|desired| desired.storage_bytes = 5 << 30);
    sim.settle();
    sim.volumes
        .values_mut()
        .for_each(|it| it.used_bytes = 300 << 20);
    sim.change_storage(|desired| desired.storage_bytes = 1 << 30);
    sim.set_class(Some("fast"));
    sim.settle();
    let is_blocked = sim.last.contains("! VolumeReplacementBlocked")
        && sim.last.contains("needs a volume of 1241 MiB");
    assert!(is_blocked && sim.deletions.is_empty(), "{}", sim.text);
    sim.change_storage(|desired| desired.storage_bytes = 2 << 30);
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
    settle_in(&mut sim, Phase::Healthy);
    let sizes: Vec<u64> = sim.pvcs.values().map(|pvc| pvc.bytes >> 30).collect();
    assert_eq!(sizes, [3; 5], "{}", sim.text);
}
