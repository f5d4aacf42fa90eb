//! V6: all nodes apply the same entries in the same order and reach the model's state. An applied
//! entry is never undone.

use standby_core::Entry;
use standby_etcd::state::Outcome;
use standby_interface::StateMachine;

use super::Invariant;
use crate::world::{ProcRef, World};

/// Checked after `proc` applied `entry`.
pub fn check(world: &mut World, proc: ProcRef, entry: &Entry, outcome: &Outcome) {
    let now = world.now;
    if let Err(problem) = world.history.applied(entry, outcome, now) {
        let node = world.proc(proc).map(|process| process.node.to_string());
        let text = format!("{}: {problem}", node.unwrap_or_default());
        world.violated(Invariant::SingleHistory, text);
    }
}

/// Checked after `proc` applied a batch of entries.
pub fn revision(world: &World, proc: ProcRef) {
    let Some(process) = world.proc(proc) else {
        return;
    };
    let applied = process.state.applied();
    let actual = process.view.current_revision();
    if let Some(expected) = world.history.revision_at(applied.index)
        && actual != expected
    {
        let text = format!(
            "{} is at revision {actual} after {applied}, expected {expected}",
            process.node
        );
        world.violated(Invariant::SingleHistory, text);
    }
}
