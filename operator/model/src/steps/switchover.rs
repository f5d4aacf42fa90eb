//! Switchover (V8): the primary steps down, and the synchronous node catches up and is promoted.
//! Promotion needs no step of its own, because operators may promote a complete node at any time.

use super::{Action, Out};
use crate::invariants::Breach;
use crate::mutant::Fault;
use crate::state::{Id, Place, State};
use crate::views::Wish;

pub(super) fn steps(state: &State, out: &mut Out) {
    for id in state.here().filter(|id| state.node(*id).leads) {
        if state.node(id).stepped_down {
            check_heirs(state, id, out);
        } else if state.left.step_downs > 0 {
            let mut next = *state;
            next.left.step_downs -= 1;
            next.node_mut(id).stepped_down = true;
            out.step(Action::StepDown(id), next);
        }
    }
}

/// Checks that once the primary reports itself drained, its standbys have every write, including
/// unacknowledged ones.
fn check_heirs(state: &State, id: Id, out: &mut Out) {
    let primary = state.node(id);
    if primary.epoch != state.recorded {
        return;
    }
    for heir in state.view_of(id).synchronous().iter() {
        let drained = primary.acked_by(heir) >= primary.log.count(primary.epoch);
        let node = state.node(heir);
        let lacks = node.place == Place::Here && !primary.log.is_prefix_of(node.log);
        if lacks && (drained || out.has(Fault::HandOverUndrained)) {
            out.breach(
                Action::Record(Wish::Promote(heir)),
                Breach::LeftBehind(heir),
            );
        }
    }
}
