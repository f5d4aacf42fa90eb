//! Reductions on the acknowledgments that primaries have received.

use super::Outlook;
use crate::state::{Epoch, Id, NODES, Place, Set, State};

/// Whether a node accepts nothing more from this epoch, because it is lost or in a later one (V2).
pub(super) fn gone(state: &State, id: Id, epoch: Epoch) -> bool {
    let node = state.node(id);
    node.place == Place::Lost || (node.place == Place::Here && node.epoch > epoch)
}

/// A primary can never commit beyond what each departed node that it waits for has acknowledged, so
/// higher acknowledgments are capped there. Acknowledgments of committed entries are kept only for
/// reports.
pub(super) fn reduce(state: &mut State, outlook: Outlook) {
    for at in 0..NODES {
        let node = state.nodes[at];
        if !node.leads {
            continue;
        }
        let view = state.view(node.epoch);
        let waits = view.synchronous().or(node.awaits);
        let away = (0..4).filter(|id| gone(state, *id, node.epoch));
        let away = away.fold(Set::NONE, Set::with);
        let held = waits.iter().filter(|id| away.has(*id));
        let most = held.map(|id| node.acked_by(id)).min().unwrap_or(3);
        let heard = outlook.heard(state, node.epoch);
        let bare = !view.can_acknowledge();
        let reported = if heard { node.committed.max(1) } else { 0 };
        let most = most.max(node.committed).max(reported);
        for id in 0..4 {
            let had = node.acked_by(id).min(most);
            let needed = if heard { reported } else { node.committed + 1 };
            let never = !heard && ((away.has(id) && !waits.has(id)) || bare);
            let ack = if never || had < needed { 0 } else { had };
            state.nodes[at].note_ack(id, ack);
        }
        if bare && !heard {
            state.nodes[at].awaits = Set::NONE;
        }
    }
}
