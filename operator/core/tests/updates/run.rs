//! Takes one cluster through a change, until nothing happens any more.

use serde_json::{Value, json};

use super::circumstances::{Circumstance, cluster_in};
use crate::simulation::Sim;
use crate::walks::changes::{Change, inverse};

/// The time that is skipped after each of several steps in a row without progress. The pauses outlast the
/// operator's timeouts one by one, and the last lets a repeated refusal reach the status.
const PAUSES_MS: [u64; 4] = [10_000, 60_000, 300_000, 3_000];
/// The operator never stops replacing a pod that does not start, so only this much time is skipped.
const SKIPPED_MAX_MS: u64 = 1_500_000;
const STEPS_MAX: usize = 200;

#[derive(Clone)]
pub struct Run {
    pub sim: Sim,
    circumstances: &'static [Circumstance],
    /// The patch that takes the change back.
    pub undo: Value,
    steps: usize,
}

pub fn start(change: Change, circumstances: &'static [Circumstance], nodes: u8) -> Run {
    let mut sim = cluster_in(circumstances, nodes);
    let patch = change.patch(nodes).expect("a possible change");
    let undo = inverse(&patch, &json!(sim.resource.spec));
    sim.note(&format!(
        "{change:?} in {circumstances:?} with {nodes} nodes"
    ));
    sim.patch(&patch);
    Run {
        sim,
        circumstances,
        undo,
        steps: 0,
    }
}

impl Run {
    pub fn restart_operator(&mut self) {
        self.sim.note("the operator restarts");
        if self.circumstances.contains(&Circumstance::OlderCrd) {
            self.sim.prune_status();
        }
        self.sim.restart_operator();
    }

    /// Steps until the cluster has settled, and calls `on_progress` after each step that has changed it.
    pub fn settle(&mut self, mut on_progress: impl FnMut(&Self)) {
        let mut pauses = PAUSES_MS.iter();
        let mut skipped_ms = 0;
        for _ in 0..STEPS_MAX {
            if self.step() {
                on_progress(self);
                pauses = PAUSES_MS.iter();
            } else if let Some(pause_ms) = pauses.next() {
                if skipped_ms + pause_ms <= SKIPPED_MAX_MS {
                    skipped_ms += pause_ms;
                    self.sim.advance(*pause_ms);
                }
            } else {
                return;
            }
        }
        panic!("the cluster never settles:\n{}", self.sim.text);
    }

    /// Runs one step, and returns whether it made progress. The first step always counts.
    fn step(&mut self) -> bool {
        let before = fingerprint(&self.sim);
        self.sim.step();
        self.steps += 1;
        self.steps == 1 || fingerprint(&self.sim) != before
    }
}

/// What changes with any progress. The plan would not do, because it also changes with the time.
fn fingerprint(sim: &Sim) -> impl PartialEq + use<> {
    let pods = sim.pods.values().map(|pod| pod.terminating_steps);
    let pvcs = sim.pvcs.values().map(|pvc| (pvc.bytes, pvc.deleting));
    (
        sim.resource.metadata.generation,
        sim.counter,
        sim.phase(),
        sim.view.as_ref().map(|view| view.spec.epoch),
        pods.collect::<Vec<_>>(),
        pvcs.collect::<Vec<_>>(),
    )
}
