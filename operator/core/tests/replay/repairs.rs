//! Scrubs, and the repair of the damage that they find.

use standby_core::Micros;
use standby_operator_core::model::{NodeRole, ScrubPass};
use standby_operator_core::plan::scrub_requests;

use super::{Host, Sim, Volume};
use crate::support::damaged;

/// The number of steps that a scrub takes.
const SCRUB_STEPS: u64 = 3;

impl Volume {
    /// Reads every file of the volume `id`, and reports any damage.
    pub(super) fn verify(&mut self, id: &str, now: Micros) {
        if self.damaged_at.is_some() {
            self.found_at.get_or_insert(now);
            (self.scrub.findings, self.scrub.damage_id) = (damaged(id).findings, id.to_owned());
        }
    }
}

impl Sim {
    /// Advances the scrub of every reachable node. Returns whether any ran.
    pub(super) fn run_scrubs(&mut self) -> bool {
        if self.is_intact() {
            return false;
        }
        let observation = self.observe();
        let mut ran = false;
        let requests = scrub_requests(&observation);
        let is_resyncing = |name| self.disk(name).is_some_and(|it| it.entries == 0);
        let any_resync = self.pods.keys().map(String::as_str).any(is_resyncing);
        for report in observation.all_nodes().filter_map(|(_, it)| it.live()) {
            let id = &report.node.volume.0;
            let volume = self.volumes.get_mut(id).expect("the node is running");
            if any_resync && report.role == NodeRole::Primary {
                volume.verify(id, self.now);
            }
            let scrub = &mut volume.scrub;
            let token = requests.iter().find(|it| !scrub.has_answered(it));
            // A pass runs to its end even if its request is withdrawn.
            if token.is_none() && scrub.pass.is_none() {
                continue;
            }
            ran = true;
            scrub.pass.get_or_insert_default().verified_bytes += 1;
            let is_over = |pass: &mut ScrubPass| pass.verified_bytes == SCRUB_STEPS;
            if scrub.pass.take_if(is_over).is_some() {
                scrub.answered.extend(token.cloned());
                volume.verify(id, self.now);
            }
        }
        ran
    }

    /// Damages these nodes. Only the first has noticed.
    fn damage(&mut self, names: &[&str]) {
        self.note(&format!("{names:?} are damaged"));
        for name in names {
            let id = self.id(name).expect("the node has a volume").volume.0;
            let volume = self.volumes.get_mut(&id).expect("the volume exists");
            volume.damaged_at = Some(self.now);
            if *name == names[0] {
                volume.verify(&id, self.now);
            }
        }
    }

    pub(super) fn is_intact(&self) -> bool {
        self.volumes.values().all(|it| it.damaged_at.is_none())
    }
}

#[test]
fn replicas_and_group_members_are_rebuilt_one_at_a_time_without_blocking_a_write() {
    let mut sim = Sim::with_group();
    sim.damage(&["db-eu-1", "db-eu-3", "db-3"]);
    sim.settle_checked();
    assert!(sim.is_intact(), "{}", sim.text);
    assert_eq!(
        (sim.text.matches("- delete PVC").count(), sim.writes.1),
        (3, 0)
    );
}

#[test]
fn a_repair_survives_an_interruption_at_any_step() {
    for names in [
        &["db-1"][..],
        &["db-2"],
        &["db-3"],
        &["db-2", "db-1"],
        &["db-3", "db-2"],
    ] {
        let mut sim = Sim::new(3);
        sim.damage(names);
        sim.assert_survives_interruptions(Sim::is_intact);
    }
}

#[test]
fn damage_on_every_node_deletes_nothing_even_if_unnoticed_at_first_and_during_a_class_change() {
    let mut sim = Sim::with_group();
    sim.damage(&["db-3", "db-1", "db-2", "db-eu-1"]);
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
        sim.cluster.automatic = false;
        sim.damage(&["db-1"]);
        let volumes: Vec<String> = sim.volumes.keys().cloned().collect();
        remove(&mut sim);
        sim.settle();
        assert!(sim.volumes.keys().eq(&volumes), "{}", sim.text);
        sim.cluster.automatic = true;
        sim.settle();
        let mut others = volumes.iter().skip(1);
        assert!(
            others.any(|it| !sim.volumes.contains_key(it)),
            "{}",
            sim.text
        );
    }
}

#[test]
fn a_deleted_pvc_keeps_its_pod_while_only_a_forced_promotion_is_left() {
    let mut sim = Sim::new(3);
    for name in ["db-1", "db-2"] {
        sim.host(&sim.host_of(name), Host::Gone);
    }
    sim.delete_pvc("db-3");
    sim.crash("db-3");
    sim.settle();
    assert!(sim.readable_volume("db-3").is_some(), "{}", sim.text);
}

#[test]
fn a_damaged_member_and_one_whose_pvc_is_deleted_do_not_wait_for_each_other() {
    let mut sim = Sim::with_group();
    sim.damage(&["db-eu-1"]);
    sim.delete_pvc("db-eu-2");
    sim.settle();
    let is_done = sim.is_intact() && sim.pvcs.values().all(|pvc| !pvc.deleting);
    assert!(is_done, "{}", sim.text);
}

#[test]
fn two_nodes_only_report_damage() {
    let mut sim = Sim::new(2);
    sim.damage(&["db-2"]);
    sim.settle_checked();
    assert!(sim.last.contains("! DataDamaged: db-2"));
    assert!(!sim.text.contains("delete"), "{}", sim.text);
}
