//! Leases and reads (V5), with time abstracted to the order of events.
//!
//! The timeline lists leases ("`granter` granted one to `holder`") and notes ("this node granted one
//! or took over a wait in that epoch", or "this node started"), oldest first. A lease is valid for a
//! time L from when its heartbeat was sent. A node with a note does not serve as primary until L plus
//! the clock drift has passed. When a note expires, all earlier leases have therefore expired too,
//! so items leave the timeline from the front. Within that order, anything may take any amount of
//! time.
//!
//! The setting `reads` is not part of the state. Any primary may confirm a read or take a lease at any
//! step, and one that holds no lease may say that it asks for none. That covers every mix of settings
//! and every change of them.

use super::{Action, Successors};
use crate::mutant::Mutant;
use crate::state::{Epoch, Id, Node, NodeSet, State, TIMELINE};

const LEASE: u8 = 0x80;
const NOTE: u8 = 0x40;

fn lease(holder: Id, granter: Id) -> u8 {
    LEASE | (holder << 2) | granter
}

fn note_of(id: Id, epoch: Epoch) -> u8 {
    NOTE | (id << 3) | epoch
}

fn is_lease(item: u8) -> bool {
    item & LEASE != 0
}

fn holder(item: u8) -> Id {
    (item >> 2) & 3
}

fn noted_by(item: u8, id: Id) -> bool {
    item & NOTE != 0 && (item >> 3) & 3 == id
}

fn items(state: &State) -> impl Iterator<Item = u8> {
    state.timeline.into_iter().take_while(|item| *item != 0)
}

fn keep(state: &mut State, wanted: impl Fn(u8) -> bool) {
    let mut kept = [0; TIMELINE];
    for (slot, item) in kept.iter_mut().zip(items(state).filter(|i| wanted(*i))) {
        *slot = item;
    }
    state.timeline = kept;
}

/// Moves or adds `item` to the end of the timeline.
fn put(state: &mut State, item: u8) {
    keep(state, |other| other != item);
    let free = state.timeline.iter_mut().find(|slot| **slot == 0);
    *free.expect("the bounds keep the timeline short") = item;
}

/// Notes that `id` granted a lease in `epoch`. Epoch zero notes a start.
pub(super) fn note(state: &mut State, out: &Successors, id: Id, epoch: Epoch) {
    if out.model.bounds.reads {
        put(state, note_of(id, epoch));
    }
}

/// The follower `other` takes over the wait of the primary `id`. Its handshake precedes its first
/// acknowledgment by any amount of time, so the note gets the earliest place that it can have.
pub(super) fn inherit_wait(state: &mut State, id: Id, other: Id) {
    let item = note_of(other, state.node(id).epoch);
    let last = state.timeline.iter().rposition(|own| noted_by(*own, id));
    if let Some(last) = last.filter(|_| !state.timeline.contains(&item)) {
        let later = &mut state.timeline[last + 1..];
        later.rotate_right(1);
        assert_eq!(later[0], 0, "the bounds keep the timeline short");
        later[0] = item;
    }
}

/// Drops the leases of a node that is no longer primary.
pub(super) fn resign(state: &mut State, id: Id) {
    keep(state, |item| !is_lease(item) || holder(item) != id);
}

/// Drops a node's notes, which are in memory only.
pub(super) fn forget(state: &mut State, id: Id) {
    keep(state, |item| !noted_by(item, id));
}

/// Whether a node must still wait before serving.
pub(super) fn must_wait(state: &State, id: Id) -> bool {
    items(state).any(|item| noted_by(item, id))
}

/// The nodes whose leases a primary holds.
fn granted_to(state: &State, id: Id) -> NodeSet {
    items(state)
        .filter(|item| is_lease(*item) && holder(*item) == id)
        .fold(NodeSet::NONE, |set, item| set.with(item & 3))
}

/// Whether a primary may answer a linearizable read that arrives now. Stored epochs only grow, so only
/// a node that is not in a later epoch yet can confirm it, however long the round trip takes.
pub(crate) fn may_read(state: &State, id: Id, mutant: Option<Mutant>) -> bool {
    let node = state.node(id);
    let view = state.view(node.epoch);
    let proving = state
        .present()
        .filter(|other| state.node(*other).epoch <= node.epoch)
        .fold(granted_to(state, id), NodeSet::with);
    let granters = match mutant {
        Some(Mutant::LeaseBySynchronousOnly) => view.synchronous(),
        Some(Mutant::ReadWithoutLease) => NodeSet::NONE,
        _ => view.synchronous().or(node.pending),
    };
    let serves = node.leads && (!node.stepped_down || mutant == Some(Mutant::ReadAfterStepDown));
    serves && view.can_acknowledge() && node.committed > 0 && granters.is_subset_of(proving)
}

/// Normalizes the timeline. Leading notes are dropped, because no earlier lease remains to wait
/// for. Adjacent leases are sorted, as are adjacent notes, because their order has no effect.
pub(crate) fn settle(state: &mut State) {
    let first = items(state).position(is_lease);
    let timeline = match first {
        None => [0; TIMELINE],
        Some(at) => {
            let mut timeline = state.timeline;
            timeline.rotate_left(at);
            timeline[TIMELINE - at..].fill(0);
            timeline
        }
    };
    state.timeline = timeline;
    let used = items(state).count();
    for run in state.timeline[..used].chunk_by_mut(|a, b| is_lease(*a) == is_lease(*b)) {
        run.sort_unstable();
    }
}

/// Returns the timeline with its nodes renamed.
pub(crate) fn rename(timeline: [u8; TIMELINE], name: impl Fn(Id) -> Id) -> [u8; TIMELINE] {
    timeline.map(|item| {
        if item == 0 {
            0
        } else if is_lease(item) {
            lease(name(holder(item)), name(item & 3))
        } else {
            note_of(name((item >> 3) & 3), item & 7)
        }
    })
}

pub(super) fn steps(state: &State, out: &mut Successors) {
    if items(state).next().is_some() {
        expire_leases(state, out);
    }
    for id in state.present() {
        if state.node(id).leads {
            for other in state.present().filter(|other| *other != id) {
                grant(state, id, other, out);
                end_wait(state, id, other, out);
            }
            prove_stopped(state, id, out);
        }
    }
}

fn expire_leases(state: &State, out: &mut Successors) {
    let mut next = *state;
    let leases = items(state).take_while(|item| is_lease(*item)).count();
    next.timeline.rotate_left(leases);
    next.timeline[TIMELINE - leases..].fill(0);
    out.step(Action::ExpireLeases, next);
}

/// A matched follower answers a heartbeat, which grants a lease and adds a note.
fn grant(state: &State, id: Id, other: Id, out: &mut Successors) {
    let primary = state.node(id);
    let follower = state.node(other);
    let epoch = primary.epoch;
    let lower = follower.epoch > epoch && out.has(Mutant::GrantOfLowerEpoch);
    let same = follower.epoch == epoch && follower.log.is_prefix_of(primary.log);
    // Only a view that can acknowledge serves reads.
    if !(same || lower) || !state.view(epoch).can_acknowledge() {
        return;
    }
    let mut next = *state;
    put(&mut next, lease(id, other));
    if out.has(Mutant::GrantWhileStoring) {
        // The node is storing another view, and grants once more without a note.
        out.step(Action::Mutated(other, id), next);
    }
    if !lower {
        note(&mut next, out, other, epoch);
    }
    out.step(Action::Grant(other, id), next);
}

/// A primary that neither asks for leases nor waits for any says so in a handshake. The follower
/// drops its notes, including that of its start.
fn end_wait(state: &State, id: Id, other: Id, out: &mut Successors) {
    let asks = !granted_to(state, id).is_empty();
    let waits = must_wait(state, id) && !out.has(Mutant::WaitingPrimaryEndsWaits);
    let follows = state.node(other).epoch == state.node(id).epoch;
    if follows && !asks && !waits && must_wait(state, other) {
        let mut next = *state;
        forget(&mut next, other);
        out.step(Action::EndWait(other, id), next);
    }
}

/// The previous epoch's primary is proven to have stopped, which voids the leases of that epoch.
/// Leases of earlier epochs had other holders and stay valid.
fn prove_stopped(state: &State, id: Id, out: &mut Successors) {
    let epoch = state.node(id).epoch;
    let before = epoch - 1;
    let serves = |node: &Node| node.leads && !node.stepped_down && node.epoch == before;
    let proven = !state.nodes.iter().any(serves);
    let holds = items(state).any(|item| item == note_of(id, before));
    if !(proven || out.has(Mutant::PromotedOnSuspicion)) {
        return;
    }
    let mut next = *state;
    if out.has(Mutant::StopProofClearsAllGrants) {
        forget(&mut next, id);
    } else if holds {
        keep(&mut next, |item| item != note_of(id, before));
    } else {
        return;
    }
    out.step(Action::ProveStopped(id), next);
}
