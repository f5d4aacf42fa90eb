//! Reductions on the acknowledgments that primaries have received.

use super::Outlook;
use crate::state::{Epoch, Id, NODES, NodeSet, Presence, State};

/// Whether a node accepts nothing more from this epoch, because it is lost or in a later one (V2).
pub(super) fn has_departed(state: &State, id: Id, epoch: Epoch) -> bool {
    let node = state.node(id);
    node.presence == Presence::Lost || (node.presence == Presence::Present && node.epoch > epoch)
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
        let waits = view.synchronous().or(node.pending);
        let departed = (0..4).filter(|id| has_departed(state, *id, node.epoch));
        let departed = departed.fold(NodeSet::NONE, NodeSet::with);
        let held = waits.iter().filter(|id| departed.has(*id));
        let cap = held.map(|id| node.acked_by(id)).min().unwrap_or(3);
        let reports_matter = outlook.reports_matter(state, node.epoch);
        let bare = !view.can_acknowledge();
        let reported = if reports_matter {
            node.committed.max(1)
        } else {
            0
        };
        let cap = cap.max(node.committed).max(reported);
        for id in 0..4 {
            let had = node.acked_by(id).min(cap);
            let needed = if reports_matter {
                reported
            } else {
                node.committed + 1
            };
            let never = !reports_matter && ((departed.has(id) && !waits.has(id)) || bare);
            let ack = if never || had < needed { 0 } else { had };
            state.nodes[at].record_ack(id, ack);
        }
        if bare && !reports_matter {
            state.nodes[at].pending = NodeSet::NONE;
        }
    }
}
