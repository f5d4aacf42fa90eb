//! The changes that the operator can make to a cluster.

use std::collections::BTreeSet;
use std::fmt;

use standby_core::{Epoch, NodeId, View};

use super::kubernetes::{PodFacts, PvcFacts};
use super::observation::{Observation, join_names};
use super::precondition::Precondition;
use crate::resources::origin::OriginRecord;
use crate::spec::last_healthy::Revision;

/// The pod that will replace a deleted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The spec that it is built from.
    pub revision: Revision,
    /// The old pod works, so it is deleted only if the API server accepts the new one in a dry run.
    pub dry_run: bool,
}

/// One change to a cluster.
#[allow(clippy::large_enum_variant, reason = "a plan holds only a few actions")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write a view to the API server by compare-and-swap.
    RecordView {
        /// The view to write.
        next: View,
        /// What must be recorded at the time of the write.
        precondition: Precondition,
    },
    /// Push the recorded view to every node. Idempotent; resent only when it changes.
    PushView {
        /// The pending standbys, which the primary must wait for from now on (V4).
        await_nodes: BTreeSet<NodeId>,
        /// All earlier primaries are proven to have stopped (V5).
        previous_stopped: bool,
    },
    /// Command the primary to step down (V8). Idempotent.
    StepDown {
        /// The primary's pod name.
        node: String,
        /// The epoch in which the command is valid.
        epoch: Epoch,
    },
    /// Point the read-write Service at a node. Idempotent.
    PublishEndpoint {
        /// The pod name.
        node: String,
        /// The pod's IP address.
        address: String,
    },
    /// Remove the endpoint of the read-write Service. Idempotent.
    WithdrawEndpoint,
    /// Create a node's PVC.
    CreatePvc {
        /// The node name.
        node: String,
        /// The size.
        bytes: u64,
    },
    /// Create a node's pod.
    CreatePod {
        /// The node name.
        node: String,
        /// The spec to build it from. The other one is used if the API server accepts only that.
        revision: Revision,
        /// Prefer a host of its own instead of requiring one, since no such host took its predecessor.
        may_share_host: bool,
    },
    /// Delete a pod.
    DeletePod {
        /// The node name.
        node: String,
        /// The UID of the pod to delete.
        uid: String,
        /// Do not wait for the kubelet to confirm termination.
        force: bool,
        /// The new pod, if this one is deleted in order to be replaced.
        replacement: Option<Replacement>,
    },
    /// Delete a PVC, unless its node is in the complete set of the view recorded at that time.
    DeletePvc {
        /// The node name.
        node: String,
        /// The UID of the PVC to delete.
        uid: String,
        /// The size of the new volume, if the old one still works. The PVC is then deleted only if
        /// a volume of that size is available.
        replacement_bytes: Option<u64>,
    },
    /// Raise a PVC's storage request.
    ExpandPvc {
        /// The node name.
        node: String,
        /// The new size.
        bytes: u64,
    },
    /// Make the cluster a PVC's owner, so that the PVC is deleted with it.
    OwnPvc {
        /// The node name.
        node: String,
    },
    /// Annotate the PVC that `record` names with the origin of its data.
    RecordPvcOrigin {
        /// The node name.
        node: String,
        /// The value of the annotation.
        record: OriginRecord,
    },
    /// Delete a PVC that a new cluster does not start from, unless a view is recorded at that time.
    DiscardPvc {
        /// The node name.
        node: String,
        /// The UID of the PVC to delete.
        uid: String,
    },
    /// Delete the view of the volumes that a new cluster does not start from, unless it has changed.
    DiscardView(View),
    /// Annotate a PVC with the storage class that the spec names now.
    RecordPvcClass {
        /// The node name.
        node: String,
    },
    /// Set a pod's role label.
    LabelPod {
        /// The node name.
        node: String,
        /// The label value.
        role: &'static str,
    },
    /// Remove the owner reference from PVCs, so that they outlive the cluster.
    RetainPvcs {
        /// The node names.
        nodes: Vec<String>,
    },
    /// Release the view and the cluster's objects so that the cluster's deletion can finish.
    Release,
}

impl Action {
    /// Deletes `pod` gracefully.
    pub(crate) fn delete_pod(name: &str, pod: &PodFacts) -> Self {
        Self::DeletePod {
            node: name.to_owned(),
            uid: pod.uid.clone(),
            force: false,
            replacement: None,
        }
    }

    /// Deletes `pod` gracefully, to make way for `replacement`.
    pub(crate) fn replace_pod(
        name: &str,
        pod: &PodFacts,
        revision: Revision,
        dry_run: bool,
    ) -> Self {
        Self::DeletePod {
            node: name.to_owned(),
            uid: pod.uid.clone(),
            force: false,
            replacement: Some(Replacement { revision, dry_run }),
        }
    }

    /// Deletes `pod` without waiting for its kubelet.
    pub(crate) fn force_delete_pod(name: &str, pod: &PodFacts) -> Self {
        Self::DeletePod {
            node: name.to_owned(),
            uid: pod.uid.clone(),
            force: true,
            replacement: None,
        }
    }

    pub(crate) fn create_pvc(observation: &Observation, name: &str) -> Self {
        Self::CreatePvc {
            node: name.to_owned(),
            bytes: observation.new_volume_bytes(observation.cluster.desired_for(name), None),
        }
    }

    pub(crate) fn delete_pvc(name: &str, pvc: &PvcFacts) -> Self {
        Self::DeletePvc {
            node: name.to_owned(),
            uid: pvc.uid.clone(),
            replacement_bytes: None,
        }
    }

    /// The node whose pod or PVC this changes, if it concerns a single one.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::CreatePvc { node, .. }
            | Self::CreatePod { node, .. }
            | Self::DeletePod { node, .. }
            | Self::DeletePvc { node, .. }
            | Self::ExpandPvc { node, .. }
            | Self::OwnPvc { node }
            | Self::RecordPvcOrigin { node, .. }
            | Self::DiscardPvc { node, .. }
            | Self::RecordPvcClass { node }
            | Self::LabelPod { node, .. } => Some(node),
            _ => None,
        }
    }

    /// The UID of the working pod or PVC that this deletes, if its replacement is checked first.
    pub(crate) fn checked_uid(&self) -> Option<&str> {
        match self {
            Self::DeletePod {
                uid,
                replacement: Some(Replacement { dry_run: true, .. }),
                ..
            }
            | Self::DeletePvc {
                uid,
                replacement_bytes: Some(_),
                ..
            } => Some(uid),
            _ => None,
        }
    }

    /// Whether this only recreates the pod of a node that already has a PVC. That is done even
    /// under an invalid spec, because the cluster may need the node.
    #[must_use]
    pub fn restarts_existing_node(&self, observation: &Observation) -> bool {
        let Self::CreatePod { node, .. } = self else {
            return false;
        };
        observation
            .any_node(node)
            .is_some_and(|facts| facts.pvc.is_some())
    }

    /// Whether this is one of the latency-critical steps of a failover.
    #[must_use]
    pub fn is_on_failover_path(&self) -> bool {
        matches!(
            self,
            Self::RecordView { .. }
                | Self::PushView { .. }
                | Self::StepDown { .. }
                | Self::PublishEndpoint { .. }
                | Self::WithdrawEndpoint
        )
    }

    /// Whether this only propagates the recorded view. Every plan repeats such actions, and they
    /// cost nothing when already applied.
    pub(crate) fn only_propagates_view(&self) -> bool {
        matches!(self, Self::PushView { .. } | Self::PublishEndpoint { .. })
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |nodes: &BTreeSet<NodeId>| join_names(nodes, ", ");
        match self {
            Self::RecordView { next, .. } => {
                write!(f, "record {next} complete [{}]", names(&next.complete))
            }
            Self::PushView {
                await_nodes,
                previous_stopped,
            } => {
                write!(f, "push, await [{}]", names(await_nodes))?;
                if *previous_stopped {
                    f.write_str(", previous primary stopped")?;
                }
                Ok(())
            }
            Self::StepDown { node, epoch } => write!(f, "step down {node} in epoch {epoch}"),
            Self::PublishEndpoint { node, address } => write!(f, "publish {node} at {address}"),
            Self::WithdrawEndpoint => f.write_str("withdraw the read-write endpoint"),
            Self::CreatePvc { node, .. } => write!(f, "create PVC {node}"),
            Self::CreatePod { node, revision, .. } => match revision {
                Revision::Desired => write!(f, "create pod {node}"),
                Revision::LastHealthy => write!(f, "create pod {node} from the last healthy spec"),
            },
            Self::DeletePod { node, force, .. } => {
                let how = if *force { " by force" } else { "" };
                write!(f, "delete pod {node}{how}")
            }
            Self::DeletePvc { node, .. } | Self::DiscardPvc { node, .. } => {
                write!(f, "delete PVC {node}")
            }
            Self::ExpandPvc { node, bytes } => write!(f, "expand PVC {node} to {bytes} bytes"),
            Self::OwnPvc { node } => write!(f, "own PVC {node}"),
            Self::RecordPvcOrigin { node, .. } => write!(f, "record the origin of PVC {node}"),
            Self::DiscardView(view) => write!(f, "delete the view of epoch {}", view.epoch),
            Self::RecordPvcClass { node } => write!(f, "record the storage class of PVC {node}"),
            Self::LabelPod { node, role } => write!(f, "label pod {node} {role}"),
            Self::RetainPvcs { nodes } => write!(f, "retain PVCs {}", nodes.join(", ")),
            Self::Release => f.write_str("release the view and the cluster"),
        }
    }
}

/// An action with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedAction {
    /// The action.
    pub action: Action,
    /// The reason, shown in logs, Events and the status.
    pub why: String,
}

/// A step that is postponed until some condition holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deferred {
    /// A description of the step.
    pub what: String,
    /// Why the step is needed and what it waits for.
    pub why: String,
}
