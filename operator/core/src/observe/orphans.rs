//! Finds the pods and the view that lack their owner, as after a restore by a backup tool or
//! `kubectl delete --cascade=orphan`.

use kube::{Resource, ResourceExt};
use standby_api::StandbyView;

use super::{Objects, is_node_name, owner};
use crate::spec::validate::ValidatedCluster;

/// An object that the cluster should own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Orphan {
    /// A node's pod.
    Pod {
        /// Its name.
        name: String,
        /// Its UID.
        uid: String,
    },
    /// The view object.
    View {
        /// Its UID.
        uid: String,
    },
}

/// The cluster's objects to adopt. The planner decides about PVCs, by the deletion policy.
#[must_use]
pub fn orphans(
    objects: &Objects<'_>,
    view: Option<&StandbyView>,
    cluster: &ValidatedCluster,
) -> Vec<Orphan> {
    let mut orphans = Vec::new();
    for pod in &objects.pods {
        let name = pod.name_any();
        let uid = pod.uid().unwrap_or_default();
        if pod.owner_references().is_empty()
            && pod.metadata.deletion_timestamp.is_none()
            && is_node_name(objects.name, &name)
        {
            orphans.push(Orphan::Pod { name, uid });
        }
    }
    // A view of this history is needed even if it still names an earlier resource as its owner.
    if let Some(view) = view
        && view.spec.cluster_id == cluster.id.0
        && owner(view) != Some(&cluster.uid)
        && view.meta().deletion_timestamp.is_none()
    {
        let uid = view.uid().unwrap_or_default();
        orphans.push(Orphan::View { uid });
    }
    orphans
}
