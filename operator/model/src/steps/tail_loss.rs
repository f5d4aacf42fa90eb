//! A log loses acknowledged entries (V11), and primaries and operators respond. The stored epoch is
//! never lost, and only one log is affected; `docs/limitations.md` describes what is lost otherwise.

use super::{Action, Successors, faults};
use crate::invariants;
use crate::mutant::Mutant;
use crate::state::{Id, State};
use crate::views::PackedView;

pub(super) fn steps(state: &State, out: &mut Successors) {
    if state.budget.tail_losses == 0 {
        return;
    }
    for id in state.present() {
        for length in 0..state.node(id).log.len() {
            let mut next = *state;
            next.budget.tail_losses -= 1;
            let node = next.node_mut(id);
            node.resign();
            node.log = node.log.first(length);
            node.unconfirmed = true;
            if !out.has(Mutant::RunIgnored) {
                node.earlier_run_up_to = state.recorded;
            }
            out.step(Action::LoseTail(id), next);
        }
    }
}

/// The handshake between primary `id` and a follower with an unconfirmed log. Returns whether
/// replication must first bring the follower into the epoch.
pub(super) fn handshake(state: &State, id: Id, other: Id, out: &mut Successors) -> bool {
    let primary = state.node(id);
    let follower = state.node(other);
    // Before its first commit, the primary may or may not know of earlier commits.
    let knows = primary.committed > 0 && !primary.committed_log().is_prefix_of(follower.log);
    if knows || !state.committed.is_prefix_of(follower.log) {
        let next = faults::replaced(state, other, out);
        out.step(Action::Discard(other, id), next);
    }
    let named = state.view_of(id).complete().has(other) && !out.has(Mutant::CompleteNodeUnchecked);
    let reported = primary.pending.has(other)
        && primary.acked_by(other) >= primary.committed
        && !out.has(Mutant::ReportedNodeUnchecked);
    if knows && (named || reported) {
        return false;
    }
    if follower.log.last_epoch() < primary.epoch || !invariants::matched(state, id, other) {
        return true;
    }
    let mut next = *state;
    next.node_mut(other).unconfirmed = false;
    next.node_mut(id)
        .record_ack(other, follower.log.count(primary.epoch));
    out.step(Action::Confirm(other, id), next);
    false
}

/// A node with an unconfirmed log may be promoted only if no complete node has a longer one. The
/// operator waits a minute for their reports, and then goes by the commit index in the status. The
/// model takes that step if the index is final and has reached the status.
pub(super) fn may_lead(state: &State, view: PackedView, id: Id, out: &Successors) -> bool {
    let end = |id: Id| {
        let log = state.node(id).log;
        (log.last_epoch(), log.len())
    };
    let is_final = state.present().all(|other| !state.node(other).leads);
    let stale_by = u8::from(out.has(Mutant::StatusIndexStale));
    let reaches_status = state.node(id).log.len() + stale_by >= state.committed.len();
    !state.node(id).unconfirmed
        || (is_final && reaches_status)
        || out.has(Mutant::ShorterLogPromoted)
        || view.complete().iter().all(|other| end(other) <= end(id))
}
