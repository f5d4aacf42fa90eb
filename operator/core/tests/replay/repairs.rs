//! Scrubs, and the repair of the damage that they find.

use standby_operator_core::model::ScrubPass;
use standby_operator_core::plan::scrub_requests;

use super::Sim;
use crate::support::damaged;

/// The number of steps that a scrub takes.
const SCRUB_STEPS: u64 = 3;

impl Sim {
    /// Advances the scrub of every reachable node. Returns whether any ran.
    pub(super) fn run_scrubs(&mut self) -> bool {
        if !self.volumes.values().any(|volume| volume.corrupt) {
            return false;
        }
        let (observation, mut ran) = (self.observe(), false);
        let requests = scrub_requests(&observation);
        for report in observation.all_nodes().filter_map(|(_, it)| it.live()) {
            let id = &report.node.volume.0;
            let volume = self.volumes.get_mut(id).expect("the node is running");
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
                if volume.corrupt {
                    (scrub.findings, scrub.damage_id) = (damaged(id).findings, id.clone());
                }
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
            volume.corrupt = true;
            if *name == names[0] {
                volume.scrub = damaged(&id);
            }
        }
    }

    fn is_intact(&self) -> bool {
        self.volumes.values().all(|volume| !volume.corrupt)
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
fn two_nodes_only_report_damage() {
    let mut sim = Sim::new(2);
    sim.damage(&["db-2"]);
    sim.settle_checked();
    assert!(sim.last.contains("! DataDamaged: db-2"));
    assert!(!sim.text.contains("delete"), "{}", sim.text);
}
