//! The feed (V12): a node that never takes over subscribes to the committed entries of any node.
//!
//! A subscriber may change its source at any step. It serves only what is durable and applies its
//! whole log at a start, so its restart changes nothing here. Operators never query it.

use super::{Action, Successors, operator, unchecked};
use crate::invariants;
use crate::log::Log;
use crate::mutant::Mutant;
use crate::state::{Id, NodeSet, Presence, State};

pub(super) fn steps(state: &State, out: &mut Successors) {
    for id in state.subscribers() {
        let sources = state.present().chain(state.subscribers());
        for source in sources.filter(|source| *source != id) {
            store_view(state, id, source, out);
            append(state, id, source, out);
        }
        mutant_steps(state, id, out);
    }
}

/// The entries that a source may send. Commit indexes of followers are not modeled, so a candidate
/// may know of any commit among its entries. A subscriber takes its whole log for committed.
fn offered(state: &State, source: Id, out: &Successors) -> Log {
    let node = state.node(source);
    if node.presence == Presence::Subscriber || out.has(Mutant::FeedIgnoresCommit) {
        node.log
    } else {
        node.log.common_prefix(state.committed)
    }
}

/// Stores the source's view, once the source knows that its epoch has a committed entry.
fn store_view(state: &State, id: Id, source: Id, out: &mut Successors) {
    let node = state.node(source);
    let has_commit = node.presence == Presence::Subscriber
        || node.log.common_prefix(state.committed).last_epoch() == node.epoch
        || out.has(Mutant::FeedSendsAnyView);
    if node.epoch > state.node(id).epoch && has_commit {
        let mut next = *state;
        next.node_mut(id).epoch = node.epoch;
        out.step(Action::FeedView(id, source), next);
    }
}

/// Persists the source's next entry. Entries do not wait for the view of their epoch.
fn append(state: &State, id: Id, source: Id, out: &mut Successors) {
    let node = state.node(id);
    let offered = offered(state, source, out);
    if !node.log.is_prefix_of(offered) {
        if out.has(Mutant::SubscriberTruncates) {
            let log = node.log.common_prefix(offered);
            replace_log(state, id, log, Action::Truncate(id, source), out);
        }
        return;
    }
    if let Some(log) = node.log.advance_toward(offered) {
        replace_log(state, id, log, Action::FeedEntry(id, source), out);
    }
}

fn replace_log(state: &State, id: Id, log: Log, action: Action, out: &mut Successors) {
    if let Err(violation) = invariants::subscriber_advances(state, id, log) {
        return out.violation(action, violation);
    }
    let mut next = *state;
    next.node_mut(id).log = log;
    out.step(action, next);
}

fn mutant_steps(state: &State, id: Id, out: &mut Successors) {
    match out.model.mutant {
        Some(Mutant::SubscriberAwaited) => {
            for primary in state.present().filter(|other| state.node(*other).leads) {
                let mut next = *state;
                next.node_mut(primary).pending = state.node(primary).pending.with(id);
                out.step(Action::AwaitStandby(primary, id), next);
            }
        }
        // The operator takes a subscriber that has caught up for a complete node.
        Some(Mutant::SubscriberPromoted)
            if state.recorded < out.model.bounds.epochs
                && !state.committed.is_empty()
                && state.node(id).log == state.committed =>
        {
            let view = unchecked(id, NodeSet::NONE, NodeSet::of(id));
            operator::record(
                state,
                state.recorded + 1,
                view,
                Action::Mutated(id, id),
                out,
            );
        }
        _ => {}
    }
}
