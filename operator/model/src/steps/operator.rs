//! Operator steps: record the next view by compare-and-swap. They cover any number of operators
//! with arbitrarily stale knowledge.

use super::{Action, Successors, tail_loss, unchecked};
use crate::invariants::{self, Violation};
use crate::mutant::Mutant;
use crate::state::{Epoch, Id, NodeSet, State};
use crate::views::{Change, PackedView};

pub(super) fn steps(state: &State, out: &mut Successors) {
    if state.recorded >= out.model.bounds.epochs {
        return;
    }
    let highest = state.highest();
    if highest > state.recorded {
        recover(state, highest, out);
        // Some node reveals that the object is stale (V10).
        if !out.model.bounds.acts_on_stale_view {
            return;
        }
    }
    if state.recorded == 0 {
        first(state, out);
        return;
    }
    let view = state.view(state.recorded);
    for id in view.complete().iter() {
        if tail_loss::may_lead(state, view, id, out) {
            attempt(state, Change::Promote(id), out);
        }
    }
    for parts in 1..16 {
        let set = NodeSet(parts);
        if set.is_subset_of(state.reported) {
            attempt(state, Change::Synchronous(set), out);
        }
    }
    if state.budget.alone > 0 || view.alone() {
        attempt(state, Change::Alone, out);
    }
    mutant_steps(state, view, out);
}

/// Records a first view, but only if no volume has ever stored one (V10).
fn first(state: &State, out: &mut Successors) {
    if state.highest() > 0 && !out.has(Mutant::LostViewStartsNewCluster) {
        return;
    }
    for id in state.present() {
        let view = out.model.views.first(id);
        record(state, 1, view, Action::First(id), out);
    }
}

fn attempt(state: &State, change: Change, out: &mut Successors) {
    let view = state.view(state.recorded);
    if let Some(next) = out.model.views.next(view, change) {
        record(state, state.recorded + 1, next, Action::Record(change), out);
    }
}

/// Recovers from a missing or stale view object by querying every candidate and continuing above the
/// highest epoch (V10).
fn recover(state: &State, highest: Epoch, out: &mut Successors) {
    let mut from = highest;
    let mut above = highest;
    if out.has(Mutant::LostViewStartsNewCluster) && state.recorded == 0 {
        first(state, out);
    }
    if out.has(Mutant::RecoverAboveRecorded) {
        above = state.recorded;
    }
    if out.has(Mutant::RecoverFromFirstReport) {
        let lowest = state.present().map(|id| state.node(id).epoch);
        from = lowest.filter(|e| *e > state.recorded).min().unwrap_or(from);
        above = from;
    }
    let view = state.view(from);
    let named = view.complete().or(view.synchronous());
    let present = state.present().fold(NodeSet::NONE, NodeSet::with);
    if !named.is_subset_of(present) || above >= out.model.bounds.epochs {
        return;
    }
    for id in view.complete().iter() {
        if let Some(next) = out.model.views.next(view, Change::Recover(id)) {
            record(state, above + 1, next, Action::Recover(id), out);
        }
    }
}

/// Writes the view object.
pub(super) fn record(
    state: &State,
    epoch: Epoch,
    view: PackedView,
    action: Action,
    out: &mut Successors,
) {
    let mut next = *state;
    let was = state.view(epoch);
    let adopted = state.present().any(|id| state.node(id).epoch == epoch);
    // Operators do not query subscribers, so only V12 keeps them from reusing an epoch (V10).
    let passed = state
        .subscribers()
        .map(|id| state.node(id))
        .any(|node| node.epoch.max(node.log.last_epoch()) >= epoch);
    if passed || (was.is_some() && was != view && adopted) {
        out.violation(action, Violation::ConflictingViews(epoch));
        return;
    }
    if view.alone() && !state.view(state.recorded).alone() {
        next.budget.alone -= 1;
    }
    if out.has(Mutant::TrustCachedView) {
        let known = if was.primary() == view.primary() {
            state.reported_before.or(state.reported)
        } else {
            NodeSet::NONE
        };
        next.reported_before = known;
    }
    if state.highest() < epoch {
        // Any node that opened this epoch has lost its volume, and no follower joined it.
        next.opened &= !(1 << epoch);
    }
    next.views[usize::from(epoch)] = view;
    next.recorded = epoch;
    next.reported = NodeSet::NONE;
    out.step(action, next);
}

/// Updates the set of nodes that the recorded view's primary reports as complete (V4). A report is
/// visible immediately and lasts as long as the view, because an operator that acts on an older
/// report could have acted earlier.
pub(super) fn report(state: &mut State, out: &Successors) {
    let epoch = state.recorded;
    let view = state.view(epoch);
    if epoch == 0 {
        return;
    }
    let primary = *state.node(view.primary());
    if !primary.leads || primary.epoch != epoch {
        return;
    }
    // The view's synchronous nodes were in sync when it was recorded, and the primary has waited
    // for them since.
    state.reported = state.reported.or(view.synchronous());
    let bare = !view.can_acknowledge();
    let required = primary.committed.max(1);
    let partly = out.has(Mutant::CompleteWithPartialLog);
    let unawaited = out.has(Mutant::PendingStandbyIgnored);
    for id in state.present() {
        if id == view.primary() {
            continue;
        }
        let waited = bare || unawaited || primary.pending.has(id);
        let matched =
            state.node(id).epoch == epoch && invariants::matched(state, view.primary(), id);
        let has = primary.acked_by(id) >= required || (partly && matched);
        if waited && has {
            state.reported = state.reported.with(id);
        }
    }
}

/// The steps of mutant operators.
fn mutant_steps(state: &State, view: PackedView, out: &mut Successors) {
    let epoch = state.recorded + 1;
    let primary = view.primary();
    for id in state.present() {
        let action = Action::Mutated(id, id);
        match out.model.mutant {
            Some(Mutant::RecordUnreported) if id != primary => {
                attempt(state, Change::Synchronous(NodeSet::of(id)), out);
            }
            Some(Mutant::TrustCachedView) if state.reported_before.has(id) => {
                attempt(state, Change::Synchronous(NodeSet::of(id)), out);
            }
            Some(Mutant::PromoteIncomplete) => {
                let next = unchecked(id, NodeSet::NONE, view.complete().with(id));
                record(state, epoch, next, action, out);
            }
            Some(Mutant::NewPrimaryNotBare) if !view.complete().has(id) => {
                for to in view.complete().without(primary).iter() {
                    let next = unchecked(to, NodeSet::of(id), NodeSet::of(to).with(id));
                    record(state, epoch, next, action, out);
                }
            }
            Some(Mutant::CompleteGrowsInBareView) if !view.can_acknowledge() => {
                let next = unchecked(primary, NodeSet::NONE, view.complete().with(id));
                record(state, epoch, next, action, out);
            }
            Some(Mutant::NoCompareAndSwap) => overwrite(state, id, out),
            _ => {}
        }
    }
}

/// [`Mutant::NoCompareAndSwap`]: overwrites the recorded view with a decision based on the previous
/// one.
fn overwrite(state: &State, id: Id, out: &mut Successors) {
    let before = state.view(state.recorded.saturating_sub(1));
    if let Some(next) = out.model.views.next(before, Change::Promote(id))
        && next != state.view(state.recorded)
    {
        record(state, state.recorded, next, Action::Mutated(id, id), out);
    }
}
