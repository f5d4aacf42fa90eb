//! The transition relation: every step that the system can take from a state.
//!
//! No messages are in flight between steps, yet delayed, duplicated and lost messages are covered:
//!
//! - A recorded view may reach any node at any later time, or never.
//! - An acknowledgment is recorded when it is sent. The primary may act on it at any later time,
//!   even after the follower has moved to another epoch.
//! - Delayed entries reach a node that was already matched, which is equivalent to immediate
//!   delivery. A node in a later epoch rejects them (V2).
//! - Any operator may act on a primary's report until the recorded view changes. After that its
//!   compare-and-swap fails, so neither the number of operators nor the age of their knowledge
//!   matters.
//! - A node that is down takes no steps. A crash loses memory and whatever is not yet durable.

pub mod faults;
mod feed;
pub mod node;
pub mod operator;
mod switchover;
mod tail_loss;
pub mod time;

use std::fmt;

use crate::invariants::{self, Violation};
use crate::log::Log;
use crate::mutant::Mutant;
use crate::state::{Budget, Epoch, Id, Node, NodeSet, Presence, State};
use crate::views::{Change, PackedView, Views};
use crate::{reduce, symmetry};

/// The size of the system to explore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The run's name, as `--only` and the JSON report use it.
    pub name: &'static str,
    /// The initial number of nodes that may take over.
    pub nodes: u8,
    /// The number of nodes that never take over (V12). At most four nodes fit in all.
    pub subscribers: u8,
    /// The highest epoch that may be recorded.
    pub epochs: Epoch,
    /// How often each bounded event may happen.
    pub budget: Budget,
    /// The number of standbys to start with, in epoch 2. With none, the start is without a view.
    pub standbys: u8,
    /// Whether to model leases and reads (V5).
    pub reads: bool,
    /// Whether operators may act on a restored view object before a node reveals that it is stale.
    pub acts_on_stale_view: bool,
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let begin = match self.standbys {
            0 => "from no view",
            1 => "from a pair in epoch 2",
            _ => "from several standbys in epoch 2",
        };
        let budget = self.budget;
        write!(
            f,
            "{} nodes, {begin} up to epoch {}, writes {}, volumes lost {}, view object lost or \
             restored {}, alone {}",
            self.nodes, self.epochs, budget.writes, budget.losses, budget.restores, budget.alone
        )?;
        if budget.rollbacks > 0 {
            write!(f, ", volumes rolled back {}", budget.rollbacks)?;
        }
        if budget.step_downs > 0 {
            write!(f, ", step-downs {}", budget.step_downs)?;
        }
        if budget.tail_losses > 0 {
            write!(f, ", log tails lost {}", budget.tail_losses)?;
        }
        if self.subscribers > 0 {
            write!(f, ", subscribers {}", self.subscribers)?;
        }
        if self.reads {
            f.write_str(", leases and reads")?;
        }
        Ok(())
    }
}

/// A configured model: its bounds, its mutant if any, and whether reductions apply.
#[derive(Debug)]
pub struct Model {
    /// The size of the system.
    pub bounds: Bounds,
    /// The enabled mutant.
    pub mutant: Option<Mutant>,
    /// The allowed view changes.
    pub views: Views,
    /// Whether the search merges equivalent states and skips redundant steps (see `reduce`).
    pub reduced: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// An operator records the first view of the cluster.
    First(Id),
    /// An operator records a view.
    Record(Change),
    /// An operator recovers a lost view.
    Recover(Id),
    /// A node stores the view of this epoch.
    Adopt(Id, Epoch),
    /// The primary accepts a write.
    Write(Id),
    /// A follower truncates its log where it diverges from the primary's.
    Truncate(Id, Id),
    /// A follower persists and acknowledges the primary's next entry.
    Append(Id, Id),
    /// The primary commits its next entry and responds to the client.
    Commit(Id),
    /// The primary starts waiting for a pending standby.
    AwaitStandby(Id, Id),
    /// A process restarts and loses this many entries that were not durable.
    Restart(Id, u8),
    /// A volume is lost and replaced by an empty one.
    LoseVolume(Id),
    /// A primary's volume is rolled back to before it stored its view.
    RollBack(Id),
    /// The view object is restored to this epoch, or lost if it is zero.
    Restore(Epoch),
    /// A follower grants the primary a lease.
    Grant(Id, Id),
    /// A follower learns from its primary that no lease is left to wait for.
    EndWait(Id, Id),
    /// The oldest leases expire, which ends the waits for them.
    ExpireLeases,
    /// A node receives proof that the previous primary has stopped.
    ProveStopped(Id),
    /// A primary stops serving, for a switchover.
    StepDown(Id),
    /// A process restarts and loses a log tail that was durable.
    LoseTail(Id),
    /// A primary finds nothing missing in a follower's log.
    Confirm(Id, Id),
    /// A primary finds that a follower is missing committed entries. The follower discards its data
    /// and gets a new identity.
    Discard(Id, Id),
    /// A subscriber stores the view of its source.
    FeedView(Id, Id),
    /// A subscriber persists the next entry from its source.
    FeedEntry(Id, Id),
    /// A step that only a mutant can take.
    Mutated(Id, Id),
}

/// A step with its resulting state or violation.
pub type Outcome = (Action, Result<State, Violation>);

/// Collects the steps from one state.
#[derive(Debug)]
pub struct Successors<'a> {
    /// The model being explored.
    pub model: &'a Model,
    /// The steps collected so far.
    pub found: Vec<Outcome>,
}

impl Successors<'_> {
    /// Whether this mutant is enabled.
    #[must_use]
    pub fn has(&self, mutant: Mutant) -> bool {
        self.model.mutant == Some(mutant)
    }

    /// Adds a step that violates an invariant.
    pub fn violation(&mut self, action: Action, violation: Violation) {
        self.found.push((action, Err(violation)));
    }

    /// Adds a step to `next`, after normalizing that state and checking its invariants.
    pub fn step(&mut self, action: Action, mut next: State) {
        self.settle(&mut next);
        let outcome = invariants::state(&next, self.model).map(|()| next);
        self.found.push((action, outcome));
    }

    fn settle(&self, state: &mut State) {
        operator::report(state, self);
        if !self.model.bounds.acts_on_stale_view {
            state.normalize();
        }
        time::settle(state);
    }
}

impl Model {
    /// A model without a mutant or reductions.
    #[must_use]
    pub fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            mutant: None,
            views: Views::new(),
            reduced: false,
        }
    }

    /// Enables the reductions.
    #[must_use]
    pub fn reduced(mut self) -> Self {
        self.reduced = true;
        self
    }

    /// Enables a mutant.
    #[must_use]
    pub fn with_mutant(mut self, mutant: Mutant) -> Self {
        self.mutant = Some(mutant);
        self
    }

    /// The initial state.
    #[must_use]
    pub fn start(&self) -> State {
        let mut state = State {
            budget: self.bounds.budget,
            ..State::default()
        };
        for id in 0..self.bounds.nodes {
            state.node_mut(id).presence = Presence::Present;
        }
        for id in 0..self.bounds.subscribers {
            state.node_mut(self.bounds.nodes + id).presence = Presence::Subscriber;
        }
        if self.bounds.standbys > 0 {
            self.establish(&mut state);
        }
        state
    }

    /// Sets up epoch 2 with `db-1` as primary and the next nodes as standbys. All have the opening
    /// entries of both epochs, and nothing is committed.
    fn establish(&self, state: &mut State) {
        let standbys = (1..=self.bounds.standbys).fold(NodeSet::NONE, NodeSet::with);
        let view = self
            .views
            .next(self.views.first(0), Change::Synchronous(standbys));
        let view = view.expect("a complete node may become synchronous");
        let log = Log::default().with(1, 1).with(2, 1);
        for id in standbys.with(0).iter() {
            *state.node_mut(id) = Node {
                presence: Presence::Present,
                epoch: 2,
                leads: id == 0,
                log,
                ..Node::default()
            };
        }
        for id in standbys.iter() {
            state.node_mut(0).record_ack(id, 1);
        }
        state.views[1] = self.views.first(0);
        state.views[2] = view;
        (state.recorded, state.reported, state.opened) = (2, standbys, 0b110);
    }

    /// Every step from `state`.
    #[must_use]
    pub fn steps(&self, state: &State) -> Vec<Outcome> {
        let mut out = Successors {
            model: self,
            found: Vec::with_capacity(32),
        };
        operator::steps(state, &mut out);
        node::steps(state, &mut out);
        faults::steps(state, &mut out);
        switchover::steps(state, &mut out);
        tail_loss::steps(state, &mut out);
        if self.bounds.subscribers > 0 {
            feed::steps(state, &mut out);
        }
        if self.bounds.reads {
            time::steps(state, &mut out);
        }
        out.found
    }

    /// Whether everything reachable after this step is also reachable without it.
    #[must_use]
    pub fn is_redundant(&self, state: &State, action: Action) -> bool {
        self.reduced && reduce::is_redundant(state, action, self)
    }

    /// The representative of `state` after the reductions and symmetry reduction.
    #[must_use]
    pub fn canonical(&self, state: &State) -> State {
        symmetry::canonical(&self.reduce(state))
    }

    /// The representative of `state` after the reductions, keeping node names.
    #[must_use]
    pub fn reduce(&self, state: &State) -> State {
        if self.reduced {
            reduce::reduced(state, self)
        } else {
            *state
        }
    }
}

/// Packs a view that the rules would reject.
pub(crate) fn unchecked(primary: Id, synchronous: NodeSet, complete: NodeSet) -> PackedView {
    PackedView::new(primary, synchronous, false, complete)
}
