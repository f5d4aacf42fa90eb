//! V6: all nodes apply the same entries in the same order and reach the model's state. An applied
//! entry is never undone.

use standby_core::Entry;

use super::Invariant;
use crate::workload::{Outcome, Workload};
use crate::world::{ProcRef, World};

/// Checked after `proc` applied `entry`.
pub fn check<W: Workload>(
    world: &mut World<W>,
    proc: ProcRef,
    entry: &Entry,
    outcome: &Outcome<W>,
) {
    let checked = match world.history.applied(entry) {
        Ok(true) => {
            super::applied_at_most_once::check(world, entry);
            W::on_committed(world, entry, outcome)
        }
        known => known.map(drop),
    };
    if let Err(problem) = checked {
        let node = world.proc(proc).map(|process| process.node.to_string());
        let text = format!("{}: {problem}", node.unwrap_or_default());
        world.violated(Invariant::SingleHistory, text);
    }
}
