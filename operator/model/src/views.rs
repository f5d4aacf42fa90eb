//! Views packed into 11 bits, and the table of allowed view changes.
//!
//! The model does not reimplement the rules. [`standby_core::View`] produces every change, and both
//! [`View::check_successor`] and [`check_change`] (the API server's validation) must accept it.

use std::collections::{BTreeSet, HashMap};

use standby_api::{Consent, ConsentKind, StandbyViewSpec, check_change};
use standby_core::{ClusterId, Epoch, NodeId, View};

use crate::state::{Id, NODES, NodeSet};

/// A view without its epoch: the primary, the synchronous nodes, the alone flag and the complete
/// set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PackedView(pub u16);

/// A view change that an operator may attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Promote this node, with no synchronous node yet.
    Promote(Id),
    /// Keep the primary and set its synchronous nodes.
    Synchronous(NodeSet),
    /// Keep the primary and let it acknowledge alone (V7).
    Alone,
    /// Recover a lost view with this node as primary (V10).
    Recover(Id),
}

impl PackedView {
    /// No view.
    pub const NONE: Self = Self(0);

    /// Packs a view without validating it.
    #[must_use]
    pub fn new(primary: Id, synchronous: NodeSet, alone: bool, complete: NodeSet) -> Self {
        let parts = u16::from(primary)
            | (u16::from(synchronous.0) << 2)
            | (u16::from(alone) << 6)
            | (u16::from(complete.0) << 7);
        Self(parts)
    }

    fn byte(self, shift: u32, mask: u8) -> u8 {
        let [low, _] = (self.0 >> shift).to_le_bytes();
        low & mask
    }

    /// Whether this is a view rather than [`Self::NONE`].
    #[must_use]
    pub fn is_some(self) -> bool {
        self != Self::NONE
    }

    /// The primary.
    #[must_use]
    pub fn primary(self) -> Id {
        self.byte(0, 3)
    }

    /// The synchronous nodes.
    #[must_use]
    pub fn synchronous(self) -> NodeSet {
        NodeSet(self.byte(2, 15))
    }

    /// Whether the primary may acknowledge by itself.
    #[must_use]
    pub fn alone(self) -> bool {
        self.byte(6, 1) == 1
    }

    /// The complete nodes.
    #[must_use]
    pub fn complete(self) -> NodeSet {
        NodeSet(self.byte(7, 15))
    }

    /// Whether writes can be acknowledged in this view (V1).
    #[must_use]
    pub fn can_acknowledge(self) -> bool {
        self.alone() || !self.synchronous().is_empty()
    }
}

/// The real identity of a model node.
#[must_use]
pub fn node_id(id: Id) -> NodeId {
    NodeId::new(format!("db-{}", id + 1), format!("{:016x}", id + 1))
}

/// The ID of the modeled cluster.
#[must_use]
pub fn cluster_id() -> ClusterId {
    ClusterId("model".into())
}

fn names(set: NodeSet) -> BTreeSet<NodeId> {
    set.iter().map(node_id).collect()
}

/// Unpacks a view.
#[must_use]
pub fn unpack(packed_view: PackedView, epoch: u64) -> View {
    View {
        cluster_id: cluster_id(),
        epoch: Epoch(epoch),
        primary: node_id(packed_view.primary()),
        run: String::new(),
        synchronous: names(packed_view.synchronous()),
        alone: packed_view.alone(),
        complete: names(packed_view.complete()),
        loss: None,
    }
}

/// Packs a real view. `ids` maps real identities to model nodes.
pub fn pack(view: &View, ids: impl Fn(&NodeId) -> Option<Id>) -> Option<PackedView> {
    let set = |nodes: &BTreeSet<NodeId>| {
        let mut set = NodeSet::NONE;
        for node in nodes {
            set = set.with(ids(node)?);
        }
        Some(set)
    };
    Some(PackedView::new(
        ids(&view.primary)?,
        set(&view.synchronous)?,
        view.alone,
        set(&view.complete)?,
    ))
}

/// Every view change that the production rules allow.
#[derive(Debug)]
pub struct Views {
    next: HashMap<(PackedView, Change), PackedView>,
    first: [PackedView; NODES],
}

impl Default for Views {
    fn default() -> Self {
        Self::new()
    }
}

fn all_ids() -> impl Iterator<Item = Id> {
    (0_u8..).take(NODES)
}

fn own_id(node: &NodeId) -> Option<Id> {
    all_ids().find(|id| node_id(*id) == *node)
}

fn changes() -> Vec<Change> {
    let mut changes = vec![Change::Alone];
    changes.extend((1..1 << NODES).map(|set| Change::Synchronous(NodeSet(set))));
    for id in all_ids() {
        changes.extend([Change::Promote(id), Change::Recover(id)]);
    }
    changes
}

fn apply_change(view: &View, change: Change) -> View {
    match change {
        Change::Promote(id) | Change::Recover(id) => view.promote(node_id(id)),
        Change::Synchronous(set) => view.with_synchronous(names(set)),
        Change::Alone => view.go_alone(),
    }
}

/// Whether both the core and the API server allow `next` to follow `view`.
fn allowed(view: &View, next: &View, change: Change) -> bool {
    let old = StandbyViewSpec::from(view);
    let mut new = StandbyViewSpec::from(next);
    if let Change::Recover(_) = change {
        new = new.with_consent(Consent {
            kind: ConsentKind::Recovery,
            epoch: 2,
            by: "standby-operator".into(),
            why: "the view object was lost".into(),
            may_lose: "nothing".into(),
        });
        // The planner promotes only a node that was complete in the view being recovered.
        return view.complete.contains(&next.primary) && check_change(None, &new).is_ok();
    }
    let api = check_change(Some(&old), &new).is_ok();
    let core = view.check_successor(next).is_ok();
    assert_eq!(api, core, "core and API server disagree on {view} → {next}");
    core
}

impl Views {
    /// Builds the table by trying every change on every valid view.
    ///
    /// # Panics
    /// If the core and the API server disagree on a change.
    #[must_use]
    pub fn new() -> Self {
        let mut next = HashMap::new();
        for parts in 1..1 << 11 {
            let packed_view = PackedView(parts);
            let view = unpack(packed_view, 1);
            if view.check().is_err() {
                continue;
            }
            for change in changes() {
                let successor = apply_change(&view, change);
                if allowed(&view, &successor, change)
                    && let Some(packed) = pack(&successor, own_id)
                {
                    next.insert((packed_view, change), packed);
                }
            }
        }
        let mut first = [PackedView::NONE; NODES];
        for (id, slot) in all_ids().zip(&mut first) {
            let view = View::first(cluster_id(), node_id(id));
            let api = check_change(None, &StandbyViewSpec::from(&view));
            assert!(view.check_first().is_ok() && api.is_ok(), "{view}");
            *slot = pack(&view, own_id).expect("the view names a model node");
        }
        Self { next, first }
    }

    /// The view that results from applying `change`, if the rules allow it.
    #[must_use]
    pub fn next(&self, packed_view: PackedView, change: Change) -> Option<PackedView> {
        self.next.get(&(packed_view, change)).copied()
    }

    /// The first view of a cluster.
    #[must_use]
    pub fn first(&self, id: Id) -> PackedView {
        self.first[usize::from(id)]
    }

    /// The number of allowed changes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.next.len()
    }

    /// Whether no change is allowed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.next.is_empty()
    }
}
