//! Fault steps: process restarts, lost or rolled-back volumes, and a lost or restored view object.

use super::{Action, Successors, time};
use crate::mutant::Mutant;
use crate::state::{Id, Node, NodeSet, Presence, State};
use crate::views::PackedView;

pub(super) fn steps(state: &State, out: &mut Successors) {
    for id in state.present() {
        restart(state, id, out);
        if state.budget.losses > 0 {
            lose_volume(state, id, out);
        }
        if state.budget.rollbacks > 0 {
            roll_back(state, id, out);
        }
    }
    if state.budget.restores > 0 {
        restore(state, out);
    }
}

/// Restarts a node.
///
/// A primary loses its role for the rest of the epoch (V3), and any suffix of its uncommitted
/// entries. A follower loses nothing, because it acknowledges only durable entries. A restarted
/// node waits out the leases it may have granted (V5), which is never shorter than the wait without
/// a restart.
fn restart(state: &State, id: Id, out: &mut Successors) {
    let node = *state.node(id);
    let count = node.log.count(node.epoch);
    if out.has(Mutant::AdoptBeforeStored) && node.epoch > 1 {
        let mut next = *state;
        next.node_mut(id).resign();
        next.node_mut(id).epoch = node.epoch - 1;
        out.step(Action::Mutated(id, id), next);
    }
    if !node.leads {
        let forgets = out.has(Mutant::RestartForgetsGrants) && out.model.bounds.reads;
        if forgets || (out.has(Mutant::AcknowledgeBeforeDisk) && count > 0) {
            let mut next = *state;
            time::forget(&mut next, id);
            if !forgets {
                next.node_mut(id).log = node.log.with(node.epoch, count - 1);
            }
            out.step(Action::Restart(id, 1), next);
        }
        return;
    }
    let safe = if out.has(Mutant::CommitBeforeOwnDisk) {
        0
    } else {
        node.committed
    };
    let last = node.log.len();
    for lost in 0..=(count - safe + node.unsynced) {
        let kept = node.log.first(last - lost);
        let mut next = *state;
        time::resign(&mut next, id);
        time::forget(&mut next, id);
        if !out.has(Mutant::RestartForgetsGrants) {
            time::note(&mut next, out, id, 0);
        }
        let process = next.node_mut(id);
        process.resign();
        process.log = kept;
        if out.has(Mutant::ResumeInSameEpoch) {
            process.leads = true;
            process.committed = node.committed.min(kept.count(node.epoch));
        }
        out.step(Action::Restart(id, lost), next);
    }
}

/// Rolls a stopped primary's volume back to just before it stored its view, provided nothing was
/// acknowledged in that view. This covers writing the same positions twice (V3); `tail_loss` covers
/// losing acknowledged entries (V11).
fn roll_back(state: &State, id: Id, out: &mut Successors) {
    let node = *state.node(id);
    if !node.leads || !state.view_of(id).can_acknowledge() || node.committed > 0 {
        return;
    }
    let mut next = *state;
    next.budget.rollbacks -= 1;
    time::resign(&mut next, id);
    time::forget(&mut next, id);
    time::note(&mut next, out, id, 0);
    let process = next.node_mut(id);
    process.resign();
    process.epoch = node.epoch - 1;
    process.log = node.log.up_to(node.epoch, 0);
    out.step(Action::RollBack(id), next);
}

/// Loses a volume. Its replacement has a new identity. The last copy of an acknowledged write is
/// never lost here: that can happen to a primary that acknowledges alone, and is the accepted cost
/// of that mode (V7).
fn lose_volume(state: &State, id: Id, out: &mut Successors) {
    let holds = |other: Id| state.committed.is_prefix_of(state.node(other).log);
    if !state.present().any(|other| other != id && holds(other)) {
        return;
    }
    let mut next = replaced(state, id, out);
    next.budget.losses -= 1;
    out.step(Action::LoseVolume(id), next);
}

/// Returns the state in which an empty volume has replaced that of `id`.
pub(super) fn replaced(state: &State, id: Id, out: &Successors) -> State {
    let mut next = *state;
    time::resign(&mut next, id);
    time::forget(&mut next, id);
    *next.node_mut(id) = Node {
        presence: Presence::Lost,
        ..Node::default()
    };
    let unused = next
        .nodes
        .iter_mut()
        .find(|n| n.presence == Presence::Unused);
    if out.has(Mutant::NameReused) {
        next.node_mut(id).presence = Presence::Present;
    } else if let Some(replacement) = unused {
        replacement.presence = Presence::Present;
    }
    next
}

/// Restores the view object to an earlier epoch, or deletes it. Later views that no node has stored
/// are gone: the model assumes that a push sent before the restore does not arrive after it.
fn restore(state: &State, out: &mut Successors) {
    for epoch in 0..state.recorded {
        let kept = epoch == 0 || state.view(epoch).is_some();
        if !kept {
            continue;
        }
        let mut next = *state;
        next.budget.restores -= 1;
        next.recorded = epoch;
        next.reported = NodeSet::NONE;
        for later in epoch + 1..8 {
            let stored = state.present().any(|id| state.node(id).epoch == later);
            if !stored {
                next.views[usize::from(later)] = PackedView::NONE;
            }
        }
        out.step(Action::Restore(epoch), next);
    }
}
