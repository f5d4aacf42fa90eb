//! Views and the rules for changing them (V1, V3, V4). The operator's planner decides when to
//! change one.
//!
//! The CEL rules of the `StandbyView` resource repeat these rules, so the API server enforces them
//! for every client, including the operator. A test checks that the two agree.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, Epoch, Index, NodeId};

/// Maximum number of nodes in each list of a view. The API server's CEL cost limits require a
/// bound.
pub const VIEW_NODES_MAX: usize = 10;

/// Approved loss of acknowledged writes. The cluster's history diverges at that point and clients
/// must be able to detect it, so every later view carries this record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The epoch of the view recorded with the most recent data-loss approval.
    pub epoch: Epoch,
    /// The sum, over all approvals, of the highest index that could be lost. Bounds how far any
    /// abandoned history can extend beyond the current one.
    pub total: u64,
}

/// A cluster's configuration: which node is primary, and which nodes must store a write before it
/// is acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct View {
    /// The cluster this view belongs to. Never changes.
    pub cluster_id: ClusterId,
    /// The number of this view.
    pub epoch: Epoch,
    /// The only node that may acknowledge writes in this epoch.
    pub primary: NodeId,
    /// The run of the primary's process that may lead (V3); another run may have started on a
    /// rolled-back volume. If empty, any run that stores the view for the first time may lead.
    #[serde(default)]
    pub run: String,
    /// The nodes that must have every write on disk before it is acknowledged.
    pub synchronous: BTreeSet<NodeId>,
    /// Whether the primary may acknowledge writes by itself. Requires `synchronous` to be empty.
    pub alone: bool,
    /// The nodes that hold every acknowledged write, and so may be promoted.
    pub complete: BTreeSet<NodeId>,
    /// Approved data loss, if there ever was any. The operator stores it next to the view, and
    /// fills in this field only when it pushes the view to nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
}

/// Why a view change is invalid. The message names the rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ViewError {
    /// The new view belongs to another cluster.
    #[error("clusterId must not change: is {is}, was to become {given}")]
    ClusterChanged {
        /// The recorded cluster ID.
        is: ClusterId,
        /// The requested value.
        given: ClusterId,
    },
    /// An epoch was skipped or repeated.
    #[error("epoch must be {must} (one more than recorded), was {given}")]
    EpochNotNext {
        /// The only valid next epoch.
        must: Epoch,
        /// The requested value.
        given: Epoch,
    },
    /// V3: the promoted node may lack acknowledged writes.
    #[error("primary {primary} was not complete in epoch {epoch} (V3)")]
    PrimaryNotComplete {
        /// The proposed primary.
        primary: NodeId,
        /// The epoch whose complete set does not include it.
        epoch: Epoch,
    },
    /// V4: a new primary must first be recorded in a view that cannot acknowledge.
    #[error("a new primary must first be recorded with no synchronous node and not alone (V4)")]
    NewPrimaryNotBare,
    /// V3: a process run that did not lead the previous epoch could acknowledge writes.
    #[error("a view that can acknowledge must be for the run that led the previous view (V3)")]
    RunChanged,
    /// V4: in a view that can acknowledge, `complete` is exactly the primary and the synchronous
    /// nodes.
    #[error(
        "complete must be exactly the primary and the synchronous nodes in a view that can acknowledge"
    )]
    CompleteNotExact,
    /// No node may join `complete` in a view that cannot acknowledge.
    #[error("{node} may not enter complete in a view that cannot acknowledge")]
    EnteredComplete {
        /// The node that would join.
        node: NodeId,
    },
    /// The primary must be in `complete`.
    #[error("the primary must be in complete")]
    PrimaryMissing,
    /// `alone` contradicts `synchronous`.
    #[error("alone and synchronous exclude each other")]
    AloneWithSynchronous,
    /// The primary cannot be its own synchronous node.
    #[error("the primary cannot be synchronous too")]
    PrimarySynchronous,
    /// A list exceeds [`VIEW_NODES_MAX`].
    #[error("at most {VIEW_NODES_MAX} nodes in one list")]
    TooManyNodes,
    /// The first view of a cluster has a fixed shape.
    #[error("the first view must have epoch 1, no synchronous node, and only the primary complete")]
    NotAFirstView,
}

/// The kind of a view change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ViewChange {
    /// The first view of the cluster.
    First,
    /// Another node became primary.
    Promoted,
    /// The same node is primary again after its process restarted.
    Resumed,
    /// The set of synchronous nodes changed.
    SynchronousChanged,
    /// The primary may acknowledge by itself from now on (V7).
    WentAlone,
}

impl View {
    /// Whether writes can be acknowledged in this view (V1).
    #[must_use]
    pub fn can_acknowledge(&self) -> bool {
        self.alone || !self.synchronous.is_empty()
    }

    /// Whether the node called `name` is in the complete set, so that its volume may hold the only
    /// copy of some writes. The set includes the primary and all synchronous nodes
    /// ([`Self::check`]).
    #[must_use]
    pub fn needs(&self, name: &str) -> bool {
        self.complete.iter().any(|node| node.name == name)
    }

    /// Whether this view replaces `known` as the highest known view: it has a later epoch, or
    /// belongs to another cluster that now has the same name.
    #[must_use]
    pub fn supersedes(&self, known: &Self) -> bool {
        known.cluster_id != self.cluster_id || known.epoch < self.epoch
    }

    /// The first view of a cluster: `primary`, with no synchronous nodes yet.
    #[must_use]
    pub fn first(cluster_id: ClusterId, primary: NodeId) -> Self {
        Self {
            cluster_id,
            epoch: Epoch(1),
            complete: BTreeSet::from([primary.clone()]),
            primary,
            run: String::new(),
            synchronous: BTreeSet::new(),
            alone: false,
            loss: None,
        }
    }

    /// This view, restricted to one run of the primary's process.
    #[must_use]
    pub fn led_by(mut self, run: &str) -> Self {
        run.clone_into(&mut self.run);
        self
    }

    /// The view that promotes `primary`, with no synchronous nodes yet. Nothing can be acknowledged
    /// in it, so the complete set is unchanged (V4). The caller validates it with
    /// [`View::check_successor`].
    #[must_use]
    pub fn promote(&self, primary: NodeId) -> Self {
        Self {
            cluster_id: self.cluster_id.clone(),
            epoch: self.epoch.next(),
            primary,
            run: String::new(),
            synchronous: BTreeSet::new(),
            alone: false,
            complete: self.complete.clone(),
            loss: self.loss,
        }
    }

    /// The view that promotes `primary` although it may lack acknowledged writes up to
    /// `loses_up_to`. Requires a data-loss approval.
    #[must_use]
    pub fn promote_with_loss(&self, primary: NodeId, loses_up_to: Index) -> Self {
        let before = self.loss.map_or(0, |loss| loss.total);
        Self {
            complete: BTreeSet::from([primary.clone()]),
            loss: Some(Loss {
                epoch: self.epoch.next(),
                total: before.saturating_add(loses_up_to.0),
            }),
            ..self.promote(primary)
        }
    }

    /// Whether both are the same recorded view. Ignores `loss`, which is stored separately and may
    /// be pushed later. An empty `run` matches any, because nodes and CRDs that predate
    /// [`View::run`] omit it.
    #[must_use]
    pub fn agrees_with(&self, other: &Self) -> bool {
        // Destructured so that adding a field is a compile error here.
        let Self {
            cluster_id,
            epoch,
            primary,
            run,
            synchronous,
            alone,
            complete,
            loss: _,
        } = other;
        self.epoch == *epoch
            && (self.run == *run || self.run.is_empty() || run.is_empty())
            && self.cluster_id == *cluster_id
            && self.primary == *primary
            && self.synchronous == *synchronous
            && self.alone == *alone
            && self.complete == *complete
    }

    /// This view as it is recorded, without the separately stored `loss`.
    #[must_use]
    pub fn without_loss(mut self) -> Self {
        self.loss = None;
        self
    }

    /// The view in which the same primary waits for exactly `synchronous` (V4). The primary must have
    /// reported every one of them as complete in the current epoch.
    #[must_use]
    pub fn with_synchronous(&self, synchronous: BTreeSet<NodeId>) -> Self {
        let mut complete = synchronous.clone();
        complete.insert(self.primary.clone());
        Self {
            cluster_id: self.cluster_id.clone(),
            epoch: self.epoch.next(),
            primary: self.primary.clone(),
            run: self.run.clone(),
            synchronous,
            alone: false,
            complete,
            loss: self.loss,
        }
    }

    /// The view in which the primary acknowledges by itself (V7).
    #[must_use]
    pub fn go_alone(&self) -> Self {
        Self {
            cluster_id: self.cluster_id.clone(),
            epoch: self.epoch.next(),
            primary: self.primary.clone(),
            run: self.run.clone(),
            synchronous: BTreeSet::new(),
            alone: true,
            complete: BTreeSet::from([self.primary.clone()]),
            loss: self.loss,
        }
    }

    /// Checks the rules that apply to a single view.
    pub fn check(&self) -> Result<(), ViewError> {
        if self.alone && !self.synchronous.is_empty() {
            return Err(ViewError::AloneWithSynchronous);
        }
        if self.synchronous.contains(&self.primary) {
            return Err(ViewError::PrimarySynchronous);
        }
        if self.complete.len() > VIEW_NODES_MAX || self.synchronous.len() > VIEW_NODES_MAX {
            return Err(ViewError::TooManyNodes);
        }
        if !self.complete.contains(&self.primary) {
            return Err(ViewError::PrimaryMissing);
        }
        if self.can_acknowledge() {
            let mut exact = self.synchronous.clone();
            exact.insert(self.primary.clone());
            if exact != self.complete {
                return Err(ViewError::CompleteNotExact);
            }
        }
        Ok(())
    }

    /// Checks that this is a valid first view of a cluster.
    pub fn check_first(&self) -> Result<(), ViewError> {
        self.check()?;
        if self.epoch != Epoch(1) || self.can_acknowledge() || self.complete.len() != 1 {
            return Err(ViewError::NotAFirstView);
        }
        Ok(())
    }

    /// Checks that `next` may follow this view without a data-loss approval.
    pub fn check_successor(&self, next: &Self) -> Result<ViewChange, ViewError> {
        next.check()?;
        if next.cluster_id != self.cluster_id {
            return Err(ViewError::ClusterChanged {
                is: self.cluster_id.clone(),
                given: next.cluster_id.clone(),
            });
        }
        if next.epoch != self.epoch.next() {
            return Err(ViewError::EpochNotNext {
                must: self.epoch.next(),
                given: next.epoch,
            });
        }
        if !self.complete.contains(&next.primary) {
            return Err(ViewError::PrimaryNotComplete {
                primary: next.primary.clone(),
                epoch: self.epoch,
            });
        }
        if next.can_acknowledge() {
            if next.primary != self.primary {
                return Err(ViewError::NewPrimaryNotBare);
            }
            if next.run != self.run {
                return Err(ViewError::RunChanged);
            }
            return Ok(if next.alone {
                ViewChange::WentAlone
            } else {
                ViewChange::SynchronousChanged
            });
        }
        if let Some(node) = next.complete.difference(&self.complete).next() {
            return Err(ViewError::EnteredComplete { node: node.clone() });
        }
        Ok(if next.primary == self.primary {
            ViewChange::Resumed
        } else {
            ViewChange::Promoted
        })
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {} primary {}", self.epoch, self.primary.name)?;
        if self.alone {
            return f.write_str(" alone");
        }
        f.write_str(" synchronous [")?;
        for (at, node) in self.synchronous.iter().enumerate() {
            write!(f, "{}{}", if at == 0 { "" } else { ", " }, node.name)?;
        }
        f.write_str("]")
    }
}
