//! Makes moments one that differ only in what can never matter again, and leaves out steps after which
//! nothing is possible that is not possible without them. The search does this; [`Rules::steps`] does not.
//!
//! Why each is sound is said at each. All rest on four facts:
//!
//! - what a node has stored only rises, so an epoch in which nobody leads and nobody can come to lead any
//!   more stays so ([`Outlook::live`]);
//! - whoever has gone on takes nothing of an earlier epoch (V2), and a follower cuts its tail before it
//!   takes anything (V6);
//! - operators act on the recorded view; on another only after the object was put back, and then on the
//!   view of the highest epoch that is stored, which cannot fall below [`Outlook::base`];
//! - whoever does nothing for ever is among what is explored. So a step that only takes abilities away,
//!   and spares no check, can be left out: what follows it is found without it.
//!
//! Where a deliberate fault or a volume that is put back breaks these facts, nothing is reduced.

mod history;
mod primaries;

use crate::fault::Fault;
use crate::state::{Epoch, Id, Left, NODES, Node, Place, Set, State};
use crate::steps::{Action, Rules};
use crate::views::Code;

/// What can still come of a moment.
#[derive(Clone, Copy, Debug)]
struct Outlook {
    /// The highest epoch that is stored.
    highest: Epoch,
    /// The highest epoch that is stored, however many volumes are lost from now on, is not below this.
    base: Epoch,
    /// Epochs that somebody leads or can come to lead, a bit each. Of any other epoch no log gets a new
    /// entry from its primary.
    live: u8,
    /// The view object is current and stays so: operators never ask nodes what they have stored.
    current: bool,
    /// Operators have no step left, now and ever.
    closing: bool,
}

impl Outlook {
    fn of(state: &State, rules: &Rules) -> Self {
        let mut stored = [0; NODES];
        for (slot, id) in stored.iter_mut().zip(state.here()) {
            *slot = state.node(id).epoch;
        }
        stored.sort_unstable_by(|a, b| b.cmp(a));
        let highest = stored[0];
        let base = stored
            .get(usize::from(state.left.losses))
            .copied()
            .unwrap_or(0);
        let epochs = rules.bounds.epochs;
        let old = highest > state.recorded;
        let stays = state.left.restores == 0 || base >= epochs;
        let never_again = old && state.recorded < base && base >= epochs;
        Self {
            highest,
            base,
            live: live(state, rules, highest.max(state.recorded)),
            current: state.left.restores == 0 && !old,
            closing: never_again || (state.recorded >= epochs && stays),
        }
    }

    fn lives(self, epoch: Epoch) -> bool {
        self.live & (1 << epoch) != 0
    }

    /// Whether it makes no difference to operators who has stored this epoch.
    fn unasked(self, epoch: Epoch) -> bool {
        self.current || self.closing || epoch < self.base
    }

    /// Whether an operator may still act on what the primary of this epoch reports: on the recorded view,
    /// and on one that the object may be put back to, if nobody then tells that it is old.
    fn heard(self, state: &State, epoch: Epoch) -> bool {
        let recorded = epoch == state.recorded;
        let again = state.left.restores > 0 && epoch < state.recorded;
        !self.closing && (recorded || again) && (self.current || epoch >= self.base)
    }

    /// Whether operators may still act on the view of this epoch.
    fn wanted(self, state: &State, epoch: Epoch) -> bool {
        let acted_on = if self.current {
            epoch == state.recorded
        } else {
            epoch >= self.base
        };
        acted_on && !self.closing
    }
}

/// Epochs that somebody leads or can come to lead. One that was not led is led only by the primary it
/// names, when that stores it; and unless nothing can be acknowledged in it, only if the same run leads the
/// epoch before (V3). A view above the recorded one and all that are stored (of an object that was put
/// back, and a volume that was lost) is told by nobody until another is recorded in its place.
fn live(state: &State, rules: &Rules, last: Epoch) -> u8 {
    let mut live = 0;
    for id in state.here() {
        let node = state.node(id);
        if node.leads {
            live |= 1 << node.epoch;
        }
    }
    let unseen = rules.fault == Some(Fault::LeadUnseenView);
    let mut before = None;
    for epoch in 1..=last {
        let view = state.view(epoch);
        let primary = view.primary();
        let node = state.node(primary);
        let leads_before = (node.leads && node.epoch + 1 == epoch) || before == Some(primary);
        let may = view.is_some()
            && node.place == Place::Here
            && node.epoch < epoch
            && (unseen || leads_before || !view.can_acknowledge());
        before = may.then_some(primary);
        live |= u8::from(may) << epoch;
    }
    live
}

/// Whether what the reductions rest on holds.
pub(crate) fn applies(state: &State, rules: &Rules) -> bool {
    let without = matches!(
        rules.fault,
        Some(
            Fault::AppendFromLowerEpoch
                | Fault::TailKept
                | Fault::AdoptLowerEpoch
                | Fault::AdoptBeforeStored
                | Fault::TrustCachedView
                | Fault::NoCompareAndSwap
                | Fault::StartAfresh
                | Fault::ContinueAboveRecorded
                | Fault::ContinueWithoutAsking
                | Fault::NameReused
        )
    );
    let bounds = &rules.bounds;
    let plain = bounds.left.step_downs + bounds.left.shortenings == 0;
    plain && state.left.put_back == 0 && !without && !bounds.blind && !bounds.reads
}

/// Whether nothing follows from a step that does not follow without it.
pub(crate) fn needless(state: &State, action: Action, rules: &Rules) -> bool {
    if !applies(state, rules) {
        return false;
    }
    match action {
        // Whoever stores a view in which nobody leads any more can only do less: it follows nobody there,
        // and no one before. If it led, it is like after a restart that loses nothing.
        Action::Adopt(_, epoch) => {
            let outlook = Outlook::of(state, rules);
            !outlook.lives(epoch) && outlook.unasked(epoch)
        }
        // A node that has gone on, or is lost, takes nothing from this primary any more: to wait for it
        // means to commit less, and gains only a report, if anybody may act on that. Nor is anything gained
        // by waiting for one that nobody counts on any more.
        Action::Promise(id, other) => {
            let epoch = state.node(id).epoch;
            let outlook = Outlook::of(state, rules);
            let gone = primaries::gone(state, other, epoch) && !outlook.heard(state, epoch);
            gone || (outlook.closing && unnamed(state, other, outlook))
        }
        // When operators have no step left, in no view will the replacement be primary, synchronous or
        // complete, and a node that is lost is checked for nothing. If a rule is broken after it, one is
        // also if the node just does nothing.
        Action::LoseVolume(_) => Outlook::of(state, rules).closing,
        // However old the object is, if nodes will tell that it is old, they are asked what they have.
        // The older it is, the fewer views can still be told.
        Action::Restore(epoch) => {
            let outlook = Outlook::of(state, rules);
            let base = outlook.base.min(state.recorded);
            let kept = |e: Epoch| state.view(e).is_some();
            outlook.closing || (epoch < base && (epoch + 1..base).any(kept))
        }
        _ => false,
    }
}

/// The moment that stands for all from which the same can follow.
pub(crate) fn reduced(state: &State, rules: &Rules) -> State {
    let mut next = *state;
    if !applies(state, rules) {
        return next;
    }
    let outlook = Outlook::of(state, rules);
    if outlook.closing && outlook.live == 0 {
        // Nobody leads, nobody can come to: nothing is committed, cut or written any more.
        return State::default();
    }
    if outlook.closing {
        close(&mut next);
    }
    views(&mut next, outlook);
    nodes(&mut next, outlook);
    primaries::reduce(&mut next, outlook);
    if outlook.closing {
        bystanders(&mut next, outlook);
        history::trim_tails(&mut next, outlook.live);
    }
    history::squeeze(&mut next, outlook.live);
    next
}

/// Operators have no step left. So reports mean nothing, nor how often a primary may go alone and the object
/// be put back. Volumes: see [`needless`].
fn close(state: &mut State) {
    state.left = Left {
        writes: state.left.writes,
        ..Left::default()
    };
    state.reported = Set::NONE;
    state.reported_before = Set::NONE;
}

/// Of a view that operators never act on again, whom it calls complete means nothing; if nobody can lead
/// it, nothing of it does. And whether an epoch was opened means nothing once its primary is past it.
fn views(state: &mut State, outlook: Outlook) {
    let checked = outlook.highest <= state.recorded;
    let here = state.here().fold(Set::NONE, Set::with);
    for epoch in 1..8_u8 {
        let at = usize::from(epoch);
        let view = state.views[at];
        let primary = state.node(view.primary());
        let past = primary.place != Place::Here || primary.epoch >= epoch;
        if !view.is_some() || past {
            state.opened &= !(1 << epoch);
        }
        if epoch > state.recorded.max(outlook.highest) {
            state.views[at] = Code::NONE;
            state.opened &= !(1 << epoch);
            continue;
        }
        if !view.is_some() || outlook.wanted(state, epoch) {
            continue;
        }
        let counted = epoch == state.recorded && checked;
        let lives = outlook.lives(epoch);
        let complete = if counted {
            Set(view.complete().0 & here.0)
        } else {
            Set::of(view.primary())
        };
        state.views[at] = if lives {
            Code::new(view.primary(), view.synchronous(), view.alone(), complete)
        } else if counted {
            // Not with nobody: its primary might seem to come to lead it.
            Code::new(view.primary(), Set::NONE, true, complete)
        } else {
            Code::NONE
        };
    }
    if state.recorded < outlook.base && !checked {
        // The object is old, and nodes will tell: it says only which views may be told by an operator.
        state.reported = Set::NONE;
        while state.recorded > 0 && !outlook.lives(state.recorded) {
            state.recorded -= 1;
        }
    }
}

/// What a node has stored says whom it follows, and which views it can store. So in an epoch without a
/// primary it may as well have stored the lowest one of which the same is true. (Not one that it could
/// still lead.)
fn nodes(state: &mut State, outlook: Outlook) {
    for (id, node) in (0_u8..).zip(&mut state.nodes) {
        if node.place != Place::Here || node.leads || outlook.lives(node.epoch) {
            continue;
        }
        let asked = outlook.highest > state.recorded && node.epoch == outlook.highest;
        if outlook.unasked(node.epoch) && !asked {
            let past = |epoch: Epoch| {
                let view = state.views[usize::from(epoch)];
                view.is_some() && view.primary() == id
            };
            while node.epoch > 0 && !outlook.lives(node.epoch - 1) && !past(node.epoch) {
                node.epoch -= 1;
            }
        }
    }
}

/// Whom a view names that somebody leads or can come to lead, or whom the recorded one calls complete.
fn named(state: &State) -> Set {
    let views = state.views.iter().filter(|view| view.is_some());
    views.fold(Set::NONE, |named, view| {
        let named = named.with(view.primary());
        named.or(view.synchronous()).or(view.complete())
    })
}

/// Whether nobody counts on a node any more, operators having no step left.
fn unnamed(state: &State, id: Id, outlook: Outlook) -> bool {
    let mut kept = *state;
    views(&mut kept, outlook);
    outlook.highest <= state.recorded && !named(&kept).has(id) && !state.node(id).leads
}

/// When no operator has a step left, a node matters that leads or can come to lead, that a primary's view
/// waits for, that a primary was told to wait for and that can still have what it waits for, or that is
/// complete. Any other can only follow, and nobody asks what it has.
fn bystanders(state: &mut State, outlook: Outlook) {
    if outlook.highest > state.recorded {
        return;
    }
    let named = named(state);
    for id in 0..4 {
        let matters = |node: &Node| {
            node.leads && node.awaits.has(id) && !primaries::gone(state, id, node.epoch)
        };
        if !named.has(id) && !state.node(id).leads && !state.nodes.iter().any(matters) {
            *state.node_mut(id) = Node {
                place: Place::Lost,
                ..Node::default()
            };
        }
    }
}
