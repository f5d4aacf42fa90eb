//! The safety invariants. V1 to V12 refer to the rules in `docs/dev/protocol.md`.

use std::fmt;

use crate::log::Log;
use crate::state::{Epoch, Id, Node, Presence, State};
use crate::steps::{Model, time};

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// V1: an entry was committed without a copy on a synchronous node.
    #[error("V1: db-{} commits an entry that synchronous node db-{} does not have", .0 + 1, .1 + 1)]
    NotOnSynchronous(Id, Id),
    /// V1, V3: the acknowledged history no longer contains an earlier acknowledged write.
    #[error("V1, V3: db-{} acknowledges a history that omits an acknowledged write", .0 + 1)]
    AcknowledgedWriteLost(Id),
    /// V4: a node that may be promoted is missing an acknowledged write.
    #[error("V4: db-{} is complete in epoch {} but is missing an acknowledged write", .0 + 1, .1)]
    CompleteNodeBehind(Id, Epoch),
    /// V3, V6: two runs of a process wrote to the same log positions.
    #[error("V3, V6: db-{} opens epoch {} a second time, so log positions are written twice", .0 + 1, .1)]
    WrittenTwice(Id, Epoch),
    /// V6: a follower truncated committed entries.
    #[error("V6: db-{} truncates committed entries", .0 + 1)]
    CommittedTruncated(Id),
    /// V5: a read misses an acknowledged write.
    #[error("V5: db-{} may serve a read that misses an acknowledged write", .0 + 1)]
    StaleRead(Id),
    /// V3, V10: two views have the same epoch.
    #[error("V3, V10: a different view is recorded for epoch {0}, which nodes have already stored")]
    ConflictingViews(Epoch),
    /// V8: a switchover drops a write that the old primary had accepted.
    #[error("V8: switchover target db-{} is missing a write that the old primary accepted", .0 + 1)]
    SwitchoverDropsWrite(Id),
    /// V12: a subscriber holds an uncommitted entry.
    #[error("V12: subscriber db-{} holds an entry that is not committed", .0 + 1)]
    SubscriberHoldsUncommitted(Id),
    /// V12: a subscriber holds a view whose epoch has no committed entry.
    #[error("V12: subscriber db-{} holds the view of epoch {}, which has no committed entry", .0 + 1, .1)]
    SubscriberHoldsOpenView(Id, Epoch),
    /// V12: a subscriber is waited for, complete or primary.
    #[error("V12: subscriber db-{} is waited for, complete or primary", .0 + 1)]
    SubscriberReliedOn(Id),
    /// V12: a subscriber loses entries that its clients may have read.
    #[error("V12: subscriber db-{} drops entries that it has served", .0 + 1)]
    SubscriberGoesBack(Id),
}

/// A violation and the steps that lead to it.
#[derive(Debug)]
pub struct Counterexample {
    /// The violated invariant.
    pub violation: Violation,
    /// A description of each step. The last one causes the violation.
    pub steps: Vec<String>,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "{:>3}. {step}", number + 1)?;
        }
        write!(f, "     {}", self.violation)
    }
}

/// Whether a node must hold everything it acknowledged. A node that lost its log tail is exempt
/// until it becomes primary or a primary confirms its log (V11).
fn is_relied_on(node: &Node) -> bool {
    node.presence == Presence::Present && !node.unconfirmed
}

/// Whether the log of `other` is a prefix of the primary's.
#[must_use]
pub fn matched(state: &State, primary: Id, other: Id) -> bool {
    state.node(other).log.is_prefix_of(state.node(primary).log)
}

/// Checks a commit by `id` that makes `committed` acknowledged (V1, V6). The commit may be late, so
/// that the acknowledged history already extends it, but the two must not diverge.
pub fn commit(state: &State, id: Id, committed: Log) -> Result<(), Violation> {
    let known = state.committed;
    if !known.is_prefix_of(committed) && !committed.is_prefix_of(known) {
        return Err(Violation::AcknowledgedWriteLost(id));
    }
    let view = state.view_of(id);
    for other in view.synchronous().iter() {
        let node = state.node(other);
        if is_relied_on(node) && !committed.is_prefix_of(node.log) {
            return Err(Violation::NotOnSynchronous(id, other));
        }
    }
    Ok(())
}

/// Checks the truncation of the log of `id` to `to` (V6). Only complete nodes are checked: a new
/// node that follows a long-deposed primary may hold entries without knowing that they are
/// committed.
pub fn truncation(state: &State, id: Id, to: Log) -> Result<(), Violation> {
    let named = state.view(state.recorded).complete();
    // While the view object is stale, recovery continues from the highest stored epoch (V10).
    let later = state.view(state.highest().max(state.recorded)).complete();
    let is_complete = named.or(later).has(id);
    let committed_here = state.node(id).log.common_prefix(state.committed);
    if is_complete && !committed_here.is_prefix_of(to) {
        return Err(Violation::CommittedTruncated(id));
    }
    Ok(())
}

/// Checks a subscriber's change of log to `to`. Its clients may have read all of the old one (V12).
pub fn subscriber_advances(state: &State, id: Id, to: Log) -> Result<(), Violation> {
    if state.node(id).log.is_prefix_of(to) {
        Ok(())
    } else {
        Err(Violation::SubscriberGoesBack(id))
    }
}

/// Checks the invariants that hold in every state.
pub fn state(state: &State, model: &Model) -> Result<(), Violation> {
    complete(state)?;
    if model.bounds.subscribers > 0 {
        state
            .subscribers()
            .try_for_each(|id| subscriber(state, id))?;
    }
    if model.bounds.reads {
        for id in state.present() {
            let behind = state.node(id).committed_log() != state.committed;
            if behind && time::may_read(state, id, model.mutant) {
                return Err(Violation::StaleRead(id));
            }
        }
    }
    Ok(())
}

/// V12: a subscriber holds only committed entries and the views of their epochs, and nothing relies
/// on it.
fn subscriber(state: &State, id: Id) -> Result<(), Violation> {
    let node = state.node(id);
    if !node.log.is_prefix_of(state.committed) {
        return Err(Violation::SubscriberHoldsUncommitted(id));
    }
    if node.epoch > 0 && state.committed.count(node.epoch) == 0 {
        return Err(Violation::SubscriberHoldsOpenView(id, node.epoch));
    }
    // The complete set includes the primary and the synchronous nodes.
    let is_named = state.views.iter().any(|view| view.complete().has(id));
    if is_named || state.nodes.iter().any(|other| other.pending.has(id)) {
        return Err(Violation::SubscriberReliedOn(id));
    }
    Ok(())
}

/// V3, V4: every node in the recorded complete set has every acknowledged write. This does not
/// apply while the view object is restored to an earlier epoch (V10).
fn complete(state: &State) -> Result<(), Violation> {
    if state.recorded == 0 || state.highest() > state.recorded {
        return Ok(());
    }
    for id in state.view(state.recorded).complete().iter() {
        let node = state.node(id);
        if is_relied_on(node) && !state.committed.is_prefix_of(node.log) {
            return Err(Violation::CompleteNodeBehind(id, state.recorded));
        }
    }
    Ok(())
}
