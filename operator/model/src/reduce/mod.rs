//! State-space reductions. They merge states that differ only in information that can never matter
//! again, and skip steps that enable nothing new. The search applies them; [`Model::steps`] does
//! not.
//!
//! Each reduction states why it is sound. All of them rely on four facts:
//!
//! - A node's stored epoch only increases, so an epoch that has no primary and cannot get one stays
//!   dead ([`Outlook::live`]).
//! - A node that has moved to a later epoch accepts nothing from an earlier one (V2), and a
//!   follower truncates its tail before it appends (V6).
//! - Operators act on the recorded view. After a restore of the view object they act on the view of
//!   the highest stored epoch, which cannot fall below [`Outlook::base`].
//! - The search includes executions in which a node stays idle forever. A step that only disables
//!   other steps, and skips no check, can therefore be omitted.
//!
//! Nothing is reduced where a mutant or a volume rollback breaks these facts.

mod history;
mod primaries;

use crate::mutant::Mutant;
use crate::state::{Budget, Epoch, Id, NODES, Node, NodeSet, Presence, State};
use crate::steps::{Action, Model};
use crate::views::PackedView;

/// A summary of what can still happen from a state.
#[derive(Clone, Copy, Debug)]
struct Outlook {
    /// The highest stored epoch.
    highest: Epoch,
    /// A lower bound on the highest stored epoch, even if the remaining volume losses happen.
    base: Epoch,
    /// The epochs that have or can get a primary, as a bit mask. In any other epoch, no log
    /// receives a new entry from a primary.
    live: u8,
    /// The view object is and stays current, so operators never query the nodes' stored epochs.
    current: bool,
    /// Operators will never take another step.
    operators_done: bool,
}

impl Outlook {
    fn of(state: &State, model: &Model) -> Self {
        let mut stored = [0; NODES];
        for (slot, id) in stored.iter_mut().zip(state.present()) {
            *slot = state.node(id).epoch;
        }
        stored.sort_unstable_by(|a, b| b.cmp(a));
        let highest = stored[0];
        let base = stored
            .get(usize::from(state.budget.losses))
            .copied()
            .unwrap_or(0);
        let epochs = model.bounds.epochs;
        let is_stale = highest > state.recorded;
        let stays = state.budget.restores == 0 || base >= epochs;
        let never_again = is_stale && state.recorded < base && base >= epochs;
        Self {
            highest,
            base,
            live: live(state, model, highest.max(state.recorded)),
            current: state.budget.restores == 0 && !is_stale,
            operators_done: never_again || (state.recorded >= epochs && stays),
        }
    }

    fn is_live(self, epoch: Epoch) -> bool {
        self.live & (1 << epoch) != 0
    }

    /// Whether operators never learn which nodes have stored this epoch.
    fn is_unqueried(self, epoch: Epoch) -> bool {
        self.current || self.operators_done || epoch < self.base
    }

    /// Whether an operator may still act on reports from this epoch's primary. That is so for the
    /// recorded view, and for a view that the object may be restored to without any node revealing
    /// that it is stale.
    fn reports_matter(self, state: &State, epoch: Epoch) -> bool {
        let recorded = epoch == state.recorded;
        let restorable = state.budget.restores > 0 && epoch < state.recorded;
        !self.operators_done && (recorded || restorable) && (self.current || epoch >= self.base)
    }

    /// Whether operators may still act on the view of this epoch.
    fn view_matters(self, state: &State, epoch: Epoch) -> bool {
        let acted_on = if self.current {
            epoch == state.recorded
        } else {
            epoch >= self.base
        };
        acted_on && !self.operators_done
    }
}

/// The epochs that have or can get a primary.
///
/// An epoch gets its primary only when the named node stores the view. If the view can acknowledge,
/// the same run must also have led the previous epoch (V3). A view above both the recorded and all
/// stored epochs, which a restore and a volume loss can leave behind, is never pushed until another
/// is recorded in its place.
fn live(state: &State, model: &Model, last: Epoch) -> u8 {
    let mut live = 0;
    for id in state.present() {
        let node = state.node(id);
        if node.leads {
            live |= 1 << node.epoch;
        }
    }
    let unseen = model.mutant == Some(Mutant::LeadUnseenView);
    let mut before = None;
    for epoch in 1..=last {
        let view = state.view(epoch);
        let primary = view.primary();
        let node = state.node(primary);
        let leads_before = (node.leads && node.epoch + 1 == epoch) || before == Some(primary);
        let may = view.is_some()
            && node.presence == Presence::Present
            && node.epoch < epoch
            && (unseen || leads_before || !view.can_acknowledge());
        before = may.then_some(primary);
        live |= u8::from(may) << epoch;
    }
    live
}

/// Whether the assumptions behind the reductions hold.
pub(crate) fn applies(state: &State, model: &Model) -> bool {
    let without = matches!(
        model.mutant,
        Some(
            Mutant::AppendFromLowerEpoch
                | Mutant::TailKept
                | Mutant::AdoptLowerEpoch
                | Mutant::AdoptBeforeStored
                | Mutant::TrustCachedView
                | Mutant::NoCompareAndSwap
                | Mutant::LostViewStartsNewCluster
                | Mutant::RecoverAboveRecorded
                | Mutant::RecoverFromFirstReport
                | Mutant::NameReused
        )
    );
    let bounds = &model.bounds;
    let plain = bounds.budget.step_downs + bounds.budget.tail_losses + bounds.subscribers == 0;
    plain && state.budget.rollbacks == 0 && !without && !bounds.acts_on_stale_view && !bounds.reads
}

/// Whether everything reachable after this step is also reachable without it.
pub(crate) fn is_redundant(state: &State, action: Action, model: &Model) -> bool {
    if !applies(state, model) {
        return false;
    }
    match action {
        // Storing the view of a dead epoch only disables steps: the node can follow no primary in
        // that epoch or an earlier one. If it was primary, this equals a restart that loses
        // nothing.
        Action::Adopt(_, epoch) => {
            let outlook = Outlook::of(state, model);
            !outlook.is_live(epoch) && outlook.is_unqueried(epoch)
        }
        // A node that is lost or in a later epoch accepts nothing more from this primary. Waiting
        // for it only blocks commits, and yields at most a report, which matters only if an
        // operator may act on it. Waiting for a node that no view depends on gains nothing either.
        Action::AwaitStandby(id, other) => {
            let epoch = state.node(id).epoch;
            let outlook = Outlook::of(state, model);
            let has_departed = primaries::has_departed(state, other, epoch)
                && !outlook.reports_matter(state, epoch);
            has_departed || (outlook.operators_done && is_unreferenced(state, other, outlook))
        }
        // With no operator step left, the replacement never becomes primary, synchronous or
        // complete, and no invariant checks a lost node. Any violation after the loss is also
        // reachable if the node stays idle.
        Action::LoseVolume(_) => Outlook::of(state, model).operators_done,
        // If nodes will reveal that the object is stale, operators query them, however old it is.
        // An older object only leaves fewer views that can still be pushed.
        Action::Restore(epoch) => {
            let outlook = Outlook::of(state, model);
            let base = outlook.base.min(state.recorded);
            let kept = |e: Epoch| state.view(e).is_some();
            outlook.operators_done || (epoch < base && (epoch + 1..base).any(kept))
        }
        _ => false,
    }
}

/// The representative of all states that have the same future as `state`.
pub(crate) fn reduced(state: &State, model: &Model) -> State {
    let mut next = *state;
    if !applies(state, model) {
        return next;
    }
    let outlook = Outlook::of(state, model);
    if outlook.operators_done && outlook.live == 0 {
        // No epoch is live, so nothing will ever be written, committed or truncated.
        return State::default();
    }
    if outlook.operators_done {
        drop_operator_state(&mut next);
    }
    views(&mut next, outlook);
    nodes(&mut next, outlook);
    primaries::reduce(&mut next, outlook);
    if outlook.operators_done {
        drop_unreferenced_nodes(&mut next, outlook);
        history::trim_tails(&mut next, outlook.live);
    }
    history::drop_common_prefix(&mut next, outlook.live);
    next
}

/// With no operator step left, reports no longer matter, nor do the budgets for going alone and for
/// restores. For volume losses, see [`is_redundant`].
fn drop_operator_state(state: &mut State) {
    state.budget = Budget {
        writes: state.budget.writes,
        ..Budget::default()
    };
    state.reported = NodeSet::NONE;
    state.reported_before = NodeSet::NONE;
}

/// Drops the complete set of a view that operators will never act on again, and the whole view if
/// its epoch is also dead. Forgets that an epoch was opened once its primary has moved past it.
fn views(state: &mut State, outlook: Outlook) {
    let checked = outlook.highest <= state.recorded;
    let present = state.present().fold(NodeSet::NONE, NodeSet::with);
    for epoch in 1..8_u8 {
        let at = usize::from(epoch);
        let view = state.views[at];
        let primary = state.node(view.primary());
        let past = primary.presence != Presence::Present || primary.epoch >= epoch;
        if !view.is_some() || past {
            state.opened &= !(1 << epoch);
        }
        if epoch > state.recorded.max(outlook.highest) {
            state.views[at] = PackedView::NONE;
            state.opened &= !(1 << epoch);
            continue;
        }
        if !view.is_some() || outlook.view_matters(state, epoch) {
            continue;
        }
        let counted = epoch == state.recorded && checked;
        let is_live = outlook.is_live(epoch);
        let complete = if counted {
            NodeSet(view.complete().0 & present.0)
        } else {
            NodeSet::of(view.primary())
        };
        state.views[at] = if is_live {
            PackedView::new(view.primary(), view.synchronous(), view.alone(), complete)
        } else if counted {
            // Mark the view as `alone`. In a view that cannot acknowledge, the primary would seem
            // able to lead.
            PackedView::new(view.primary(), NodeSet::NONE, true, complete)
        } else {
            PackedView::NONE
        };
    }
    if state.recorded < outlook.base && !checked {
        // The object is stale and nodes will reveal that, so it only determines which views an
        // operator may push.
        state.reported = NodeSet::NONE;
        while state.recorded > 0 && !outlook.is_live(state.recorded) {
            state.recorded -= 1;
        }
    }
}

/// A node's stored epoch determines which primary it follows and which views it can store. In a
/// dead epoch it can be lowered to the lowest epoch for which both stay the same, but not to one
/// that the node could still lead.
fn nodes(state: &mut State, outlook: Outlook) {
    for (id, node) in (0_u8..).zip(&mut state.nodes) {
        if node.presence != Presence::Present || node.leads || outlook.is_live(node.epoch) {
            continue;
        }
        let queried = outlook.highest > state.recorded && node.epoch == outlook.highest;
        if outlook.is_unqueried(node.epoch) && !queried {
            let past = |epoch: Epoch| {
                let view = state.views[usize::from(epoch)];
                view.is_some() && view.primary() == id
            };
            while node.epoch > 0 && !outlook.is_live(node.epoch - 1) && !past(node.epoch) {
                node.epoch -= 1;
            }
        }
    }
}

/// The nodes named in the view of a live epoch, or complete in the recorded view.
fn referenced(state: &State) -> NodeSet {
    let views = state.views.iter().filter(|view| view.is_some());
    views.fold(NodeSet::NONE, |referenced, view| {
        let referenced = referenced.with(view.primary());
        referenced.or(view.synchronous()).or(view.complete())
    })
}

/// Whether no view depends on a node, given that operators have no step left.
fn is_unreferenced(state: &State, id: Id, outlook: Outlook) -> bool {
    let mut kept = *state;
    views(&mut kept, outlook);
    outlook.highest <= state.recorded && !referenced(&kept).has(id) && !state.node(id).leads
}

/// Drops the nodes that no longer matter once operators have no step left. A node matters if it is
/// or can become primary, is synchronous in a primary's view, is a pending standby that can still
/// catch up, or is complete. Any other node can only follow, and its log is never checked.
fn drop_unreferenced_nodes(state: &mut State, outlook: Outlook) {
    if outlook.highest > state.recorded {
        return;
    }
    let referenced = referenced(state);
    for id in 0..4 {
        let matters = |node: &Node| {
            node.leads && node.pending.has(id) && !primaries::has_departed(state, id, node.epoch)
        };
        if !referenced.has(id) && !state.node(id).leads && !state.nodes.iter().any(matters) {
            *state.node_mut(id) = Node {
                presence: Presence::Lost,
                ..Node::default()
            };
        }
    }
}
