//! The state of the whole system, compact enough to keep millions in memory.
//!
//! Messages in flight are not part of the state. [`crate::steps`] explains why delayed, duplicated
//! and lost messages are still covered.

use std::hash::Hash;

use xxhash_rust::xxh3::xxh3_64;

use crate::log::Log;
use crate::views::PackedView;

/// The number of node identities (name **and** volume): three, plus one replacement.
pub const NODES: usize = 4;
/// The number of epochs that fit, including epoch zero.
pub const EPOCHS: usize = 8;
/// Capacity of the timeline: a lease and a note for each pair of nodes, and a note for each start.
pub const TIMELINE: usize = 32;

/// A node's index.
pub type Id = u8;
/// An epoch. Zero means none.
pub type Epoch = u8;

/// A set of nodes, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeSet(pub u8);

impl NodeSet {
    /// The empty set.
    pub const NONE: Self = Self(0);

    /// The set that contains only `id`.
    #[must_use]
    pub fn of(id: Id) -> Self {
        Self(1 << id)
    }

    /// Whether the set contains `id`.
    #[must_use]
    pub fn has(self, id: Id) -> bool {
        self.0 & (1 << id) != 0
    }

    /// Returns the set with `id` added.
    #[must_use]
    pub fn with(self, id: Id) -> Self {
        Self(self.0 | (1 << id))
    }

    /// Returns the set with `id` removed.
    #[must_use]
    pub fn without(self, id: Id) -> Self {
        Self(self.0 & !(1 << id))
    }

    /// The union of two sets.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether this set is a subset of `other`.
    #[must_use]
    pub fn is_subset_of(self, other: Self) -> bool {
        self.0 & !other.0 == 0
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The members, in ascending order.
    pub fn iter(self) -> impl Iterator<Item = Id> {
        (0..8).filter(move |id| self.has(*id))
    }
}

/// Whether a node exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Presence {
    /// A replacement that has not been needed yet.
    #[default]
    Unused,
    /// The node exists. A node that is down is modeled as taking no steps.
    Present,
    /// The node's volume is permanently lost.
    Lost,
    /// The node exists and never takes over (V12). It has only an epoch and a log.
    Subscriber,
}

/// The durable and in-memory state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    /// Whether the node exists.
    pub presence: Presence,
    /// The epoch of its stored view.
    pub epoch: Epoch,
    /// Whether it is primary: this run stored the view, and the view names this node (V3).
    pub leads: bool,
    /// Its log. A primary's uncommitted entries may not be durable yet.
    pub log: Log,
    /// Primary only: the number of entries committed in its epoch.
    pub committed: u8,
    /// Primary only: the pending standbys, which it waits for in addition to the view's synchronous
    /// nodes (V4).
    pub pending: NodeSet,
    /// Primary only: the number of entries of its epoch that each node has acknowledged, two bits
    /// per node.
    pub acked: u8,
    /// Primary only, until its first commit: the number of entries just before its epoch that may
    /// not be durable. It accepted them as the previous primary, while storing the current view.
    pub unsynced: u8,
    /// Primary only: it has stopped serving in this epoch (V8).
    pub stepped_down: bool,
    /// Its log lost a durable tail, and no primary has checked the log since (V11).
    pub unconfirmed: bool,
    /// Views up to this epoch name a run from before the tail loss (V3).
    pub earlier_run_up_to: Epoch,
}

impl Node {
    /// The number of entries of this primary's epoch that `id` has acknowledged.
    #[must_use]
    pub fn acked_by(&self, id: Id) -> u8 {
        (self.acked >> (2 * id)) & 3
    }

    /// Records an acknowledgment from `id`.
    pub fn record_ack(&mut self, id: Id, count: u8) {
        self.acked = (self.acked & !(3 << (2 * id))) | ((count & 3) << (2 * id));
    }

    /// Drops the primary role and its in-memory state.
    pub fn resign(&mut self) {
        self.leads = false;
        self.committed = 0;
        self.pending = NodeSet::NONE;
        self.acked = 0;
        self.unsynced = 0;
        self.stepped_down = false;
    }

    /// The committed prefix of this primary's log.
    #[must_use]
    pub fn committed_log(&self) -> Log {
        self.log.up_to(self.epoch, self.committed)
    }
}

/// How many more times each bounded event may happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Budget {
    /// Client writes.
    pub writes: u8,
    /// Lost volumes.
    pub losses: u8,
    /// Losses or restores of the view object.
    pub restores: u8,
    /// Transitions to a view in which the primary acknowledges alone.
    pub alone: u8,
    /// Rollbacks of a primary's volume to before it stored its view.
    pub rollbacks: u8,
    /// Step-downs of a primary.
    pub step_downs: u8,
    /// Losses of an acknowledged log tail.
    pub tail_losses: u8,
}

/// One state of the whole system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct State {
    /// The nodes.
    pub nodes: [Node; NODES],
    /// The view of each epoch, kept as long as a node or operator can still act on it.
    pub views: [PackedView; EPOCHS],
    /// The epoch in the view object, or zero if there is no object.
    pub recorded: Epoch,
    /// The nodes that the recorded view's primary has ever reported complete, to any operator.
    pub reported: NodeSet,
    /// The nodes reported complete in earlier epochs. Only mutants use this.
    pub reported_before: NodeSet,
    /// The log of all acknowledged entries.
    pub committed: Log,
    /// The epochs that have been opened, as a bit mask.
    pub opened: u8,
    /// The remaining budget.
    pub budget: Budget,
    /// Outstanding leases and the waits they cause. See [`crate::steps::time`].
    pub timeline: [u8; TIMELINE],
}

impl State {
    /// A node's index.
    #[must_use]
    pub fn node(&self, id: Id) -> &Node {
        &self.nodes[usize::from(id)]
    }

    /// The node with this index, mutably.
    pub fn node_mut(&mut self, id: Id) -> &mut Node {
        &mut self.nodes[usize::from(id)]
    }

    /// The nodes that exist and may take over.
    pub fn present(&self) -> impl Iterator<Item = Id> + use<> {
        self.with_presence(Presence::Present)
    }

    /// The nodes that never take over (V12).
    pub fn subscribers(&self) -> impl Iterator<Item = Id> + use<> {
        self.with_presence(Presence::Subscriber)
    }

    fn with_presence(&self, wanted: Presence) -> impl Iterator<Item = Id> + use<> {
        let presences = self.nodes.map(|node| node.presence);
        (0_u8..)
            .zip(presences)
            .filter(move |(_, presence)| *presence == wanted)
            .map(|(id, _)| id)
    }

    /// The view of an epoch.
    #[must_use]
    pub fn view(&self, epoch: Epoch) -> PackedView {
        self.views[usize::from(epoch)]
    }

    /// The view that this primary leads.
    #[must_use]
    pub fn view_of(&self, id: Id) -> PackedView {
        self.view(self.node(id).epoch)
    }

    /// The highest epoch that any candidate has stored.
    #[must_use]
    pub fn highest(&self) -> Epoch {
        self.present()
            .map(|id| self.node(id).epoch)
            .max()
            .unwrap_or_default()
    }

    /// Drops information that can no longer affect any step, so that equivalent states compare
    /// equal.
    pub fn normalize(&mut self) {
        // A replacement starts without a view, and any view may be pushed to it.
        let replacement_possible = self.budget.losses + self.budget.tail_losses > 0
            || self.nodes.iter().any(|node| node.unconfirmed);
        let stored = self.present().map(|id| self.node(id).epoch).min();
        let lowest = stored.filter(|_| !replacement_possible).unwrap_or(0);
        for epoch in 1..usize::from(lowest.min(self.recorded)) {
            self.views[epoch] = PackedView::NONE;
            self.opened &= !(1 << epoch);
        }
        for id in 0..NODES {
            let node = self.nodes[id];
            if node.earlier_run_up_to <= node.epoch {
                self.nodes[id].earlier_run_up_to = 0;
            }
            if node.leads {
                let view = self.view(node.epoch);
                let waited = NodeSet(node.pending.0 & !view.synchronous().0);
                self.nodes[id].pending = waited;
                // The primary of a superseded view that cannot acknowledge can do nothing more,
                // unless the view object is restored to that view.
                let superseded = node.epoch < self.recorded && self.budget.restores == 0;
                if superseded && !view.can_acknowledge() {
                    self.nodes[id].pending = NodeSet::NONE;
                    self.nodes[id].acked = 0;
                }
            }
        }
    }

    /// A 64-bit hash of the state. Two different states collide with probability 2^-64.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let mut bytes = [0_u8; 6 * NODES + 2 * EPOCHS + 8 + TIMELINE];
        let mut at = 0;
        let mut put = |byte: u8| {
            bytes[at] = byte;
            at += 1;
        };
        for node in &self.nodes {
            let presence = match node.presence {
                Presence::Unused => 0,
                Presence::Present => 1,
                Presence::Lost => 2,
                Presence::Subscriber => 3,
            };
            let [low, high] = node.log.0.to_le_bytes();
            put(presence | (u8::from(node.leads) << 2) | (node.epoch << 3));
            put(low);
            put(high);
            put(node.committed | (node.pending.0 << 2) | (node.unsynced << 6));
            put(node.acked);
            put(u8::from(node.stepped_down)
                | (u8::from(node.unconfirmed) << 1)
                | (node.earlier_run_up_to << 2));
        }
        for view in &self.views {
            let [low, high] = view.0.to_le_bytes();
            put(low);
            put(high);
        }
        let [low, high] = self.committed.0.to_le_bytes();
        put(self.recorded);
        put(self.reported.0 | (self.reported_before.0 << 4));
        put(low);
        put(high);
        put(self.opened);
        put(self.budget.writes | (self.budget.losses << 2) | (self.budget.restores << 4));
        put(self.budget.alone | (self.budget.rollbacks << 4));
        put(self.budget.step_downs | (self.budget.tail_losses << 4));
        for item in self.timeline {
            put(item);
        }
        // Zero marks a free slot in the table.
        xxh3_64(&bytes).max(1)
    }
}
