//! Node steps: store views, write, truncate, append, acknowledge and commit.

use super::{Action, Successors, tail_loss, time};
use crate::invariants::{self, Violation};
use crate::log::{ENTRIES_MAX, Log};
use crate::mutant::Mutant;
use crate::state::{Epoch, Id, Node, NodeSet, State};

pub(super) fn steps(state: &State, out: &mut Successors) {
    for id in state.present() {
        adopt(state, id, out);
        if !state.node(id).leads {
            continue;
        }
        write(state, id, out);
        commit(state, id, out);
        for other in state.present().filter(|other| *other != id) {
            replicate(state, id, other, out);
            await_standby(state, id, other, out);
        }
    }
}

/// Whether the view of `epoch` can reach a node. An operator may push a recorded view at any time.
/// A view that a restore has undone can come only from a node that stored it (V9).
fn can_be_pushed(state: &State, epoch: Epoch) -> bool {
    let by_nodes = || state.present().any(|id| state.node(id).epoch == epoch);
    state.view(epoch).is_some() && (epoch <= state.recorded || by_nodes())
}

fn adopt(state: &State, id: Id, out: &mut Successors) {
    let stored = state.node(id).epoch;
    for epoch in 1..8 {
        let lower = out.has(Mutant::AdoptLowerEpoch) && epoch != stored;
        if (epoch > stored || lower) && can_be_pushed(state, epoch) {
            adopt_one(state, id, epoch, out);
        }
    }
}

/// Stores a view. Disk writes are ordered, so entries written before the view arrived are durable
/// once the view is. Entries that a primary accepts while storing the view may become durable
/// later.
fn adopt_one(state: &State, id: Id, epoch: Epoch, out: &mut Successors) {
    let action = Action::Adopt(id, epoch);
    let stored = state.node(id).epoch;
    let mut next = *state;
    time::resign(&mut next, id);
    let node = next.node_mut(id);
    let led_previous_epoch = node.leads && stored + 1 == epoch;
    let earlier = node.acked;
    let tail = if node.leads {
        node.log.count(stored) - node.committed
    } else {
        0
    };
    node.resign();
    node.epoch = epoch;
    let view = state.view(epoch);
    // A node that did not lead the previous epoch may lead only a view that cannot acknowledge
    // (V3).
    let may = led_previous_epoch || !view.can_acknowledge() || out.has(Mutant::LeadUnseenView);
    if view.primary() == id && may && epoch > node.earlier_run_up_to {
        // Each epoch opens with its own entry (V6), which is persisted like any other.
        let opened = state.opened & (1 << epoch) != 0;
        if opened || node.log.last_epoch() >= epoch {
            out.violation(action, Violation::WrittenTwice(id, epoch));
            return;
        }
        node.leads = true;
        node.unconfirmed = false;
        node.unsynced = tail;
        node.log = node.log.with(epoch, 1);
        if out.has(Mutant::AcknowledgementOfEarlierEpoch) {
            node.acked = earlier;
        }
        next.opened |= 1 << epoch;
    }
    out.step(action, next);
}

fn write(state: &State, id: Id, out: &mut Successors) {
    let node = state.node(id);
    let count = node.log.count(node.epoch);
    if state.budget.writes == 0 || count >= ENTRIES_MAX || node.stepped_down {
        return;
    }
    let mut next = *state;
    next.budget.writes -= 1;
    next.node_mut(id).log = node.log.with(node.epoch, count + 1);
    out.step(Action::Write(id), next);
}

/// The nodes that a primary waits for: the view's synchronous nodes and the pending standbys (V4).
fn waits_for(state: &State, id: Id, out: &Successors) -> NodeSet {
    let node = state.node(id);
    let synchronous = state.view(node.epoch).synchronous();
    match out.model.mutant {
        Some(Mutant::AcknowledgeOnOwnDisk) => NodeSet::NONE,
        Some(Mutant::PendingStandbyIgnored) => synchronous,
        _ => synchronous.or(node.pending),
    }
}

/// Commits the next entry once it is durable on the primary and on every node it waits for (V1).
fn commit(state: &State, id: Id, out: &mut Successors) {
    let node = *state.node(id);
    let view = state.view(node.epoch);
    let count = node.committed + 1;
    let may = view.can_acknowledge() || out.has(Mutant::CommitInBareView);
    let waits = waits_for(state, id, out);
    let held = waits.iter().all(|other| node.acked_by(other) >= count);
    let after = !time::must_wait(state, id) || out.has(Mutant::ServeBeforeLeaseExpiry);
    if !may || !held || !after || count > node.log.count(node.epoch) {
        return;
    }
    let action = Action::Commit(id);
    let mut next = *state;
    next.node_mut(id).committed = count;
    next.node_mut(id).unsynced = 0;
    let committed = next.node(id).committed_log();
    if let Err(violation) = invariants::commit(state, id, committed) {
        out.violation(action, violation);
        return;
    }
    if state.committed.is_prefix_of(committed) {
        next.committed = committed;
    }
    out.step(action, next);
}

/// The part of its log that a primary sends to a follower: all of it to a node it waits for, and
/// only the committed prefix to the others (V1).
fn sent_to(state: &State, primary: Node, other: Id) -> Log {
    let view = state.view(primary.epoch);
    let waited = view.synchronous().or(primary.pending).has(other);
    if waited || !view.can_acknowledge() {
        primary.log
    } else {
        primary.committed_log()
    }
}

fn replicate(state: &State, id: Id, other: Id, out: &mut Successors) {
    let primary = *state.node(id);
    let follower = *state.node(other);
    let lower = follower.epoch > primary.epoch && out.has(Mutant::AppendFromLowerEpoch);
    if follower.epoch != primary.epoch && !lower {
        return;
    }
    if follower.unconfirmed && !tail_loss::handshake(state, id, other, out) {
        return;
    }
    let common_prefix = follower.log.common_prefix(primary.log);
    if common_prefix != follower.log && !lower {
        truncate(state, id, other, common_prefix, out);
        if out.has(Mutant::TailKept) {
            append_after_tail(state, id, other, out);
        }
        return;
    }
    if out.has(Mutant::TruncateCommitted) && !common_prefix.is_empty() {
        truncate(
            state,
            id,
            other,
            common_prefix.first(common_prefix.len() - 1),
            out,
        );
    }
    // The acknowledgment also covers entries that the follower already had, which the primary's
    // current run may not know about.
    let Some(log) = common_prefix.advance_toward(sent_to(state, primary, other)) else {
        return;
    };
    if lower && !follower.log.is_prefix_of(log) {
        return;
    }
    let mut next = *state;
    next.node_mut(other).log = log;
    let has = log.count(primary.epoch);
    next.node_mut(id).record_ack(other, has);
    if out.model.bounds.reads && !out.has(Mutant::WaitNotInherited) {
        time::inherit_wait(&mut next, id, other);
    }
    out.step(Action::Append(other, id), next);
}

/// A follower truncates the tail that diverges from the primary's log (V6).
fn truncate(state: &State, id: Id, other: Id, to: Log, out: &mut Successors) {
    let action = Action::Truncate(other, id);
    if let Err(violation) = invariants::truncation(state, other, to) {
        out.violation(action, violation);
        return;
    }
    let mut next = *state;
    next.node_mut(other).log = to;
    out.step(action, next);
}

/// [`Mutant::TailKept`]: the follower appends the primary's entry after its divergent tail.
fn append_after_tail(state: &State, id: Id, other: Id, out: &mut Successors) {
    let primary = state.node(id);
    let follower = state.node(other);
    let count = follower.log.count(primary.epoch) + 1;
    if count > primary.log.count(primary.epoch) {
        return;
    }
    let mut next = *state;
    next.node_mut(other).log = follower.log.with(primary.epoch, count);
    next.node_mut(id).record_ack(other, count);
    out.step(Action::Mutated(other, id), next);
}

/// Adds a pending standby. The primary waits for it until the epoch ends (V4).
fn await_standby(state: &State, id: Id, other: Id, out: &mut Successors) {
    let node = state.node(id);
    let view = state.view(node.epoch);
    if view.synchronous().has(other) {
        if out.has(Mutant::AloneUnrecorded) {
            let mut next = *state;
            next.node_mut(id).record_ack(other, 3);
            out.step(Action::Mutated(id, other), next);
        }
        return;
    }
    let mut next = *state;
    let pending = &mut next.node_mut(id).pending;
    if !pending.has(other) {
        *pending = pending.with(other);
        out.step(Action::AwaitStandby(id, other), next);
    } else if out.has(Mutant::PendingStandbyDropped) {
        *pending = pending.without(other);
        out.step(Action::Mutated(id, other), next);
    }
}
