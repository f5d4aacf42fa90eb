//! Switchover (V8): the primary steps down, and the synchronous node catches up and is promoted.
//! Promotion needs no step of its own, because operators may promote a complete node at any time.

use super::{Action, Successors};
use crate::invariants::Violation;
use crate::mutant::Mutant;
use crate::state::{Id, Presence, State};
use crate::views::Change;

pub(super) fn steps(state: &State, out: &mut Successors) {
    for id in state.present().filter(|id| state.node(*id).leads) {
        if state.node(id).stepped_down {
            check_standbys(state, id, out);
        } else if state.budget.step_downs > 0 {
            let mut next = *state;
            next.budget.step_downs -= 1;
            next.node_mut(id).stepped_down = true;
            out.step(Action::StepDown(id), next);
        }
    }
}

/// Checks that once the primary reports itself drained, its standbys have every write, including
/// unacknowledged ones.
fn check_standbys(state: &State, id: Id, out: &mut Successors) {
    let primary = state.node(id);
    if primary.epoch != state.recorded {
        return;
    }
    for standby in state.view_of(id).synchronous().iter() {
        let drained = primary.acked_by(standby) >= primary.log.count(primary.epoch);
        let node = state.node(standby);
        let is_behind = node.presence == Presence::Present && !primary.log.is_prefix_of(node.log);
        if is_behind && (drained || out.has(Mutant::SwitchoverUndrained)) {
            out.violation(
                Action::Record(Change::Promote(standby)),
                Violation::SwitchoverDropsWrite(standby),
            );
        }
    }
}
