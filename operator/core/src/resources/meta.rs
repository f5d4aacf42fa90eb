//! Names, labels and owner references shared by all generated objects.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{
    LabelSelector, LabelSelectorRequirement, ObjectMeta, OwnerReference,
};
use standby_api::backup::COMPONENT_BACKUP;
use standby_api::names;

use crate::spec::groups::member_of;
use crate::spec::validate::ValidatedCluster;

/// The label that identifies a release. Cleanup tools delete an ownerless object that has it.
pub const LABEL_RELEASE: &str = "app.kubernetes.io/instance";
/// The label that names the tool which has created an object.
pub const LABEL_MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(super) const LABEL_COMPONENT: &str = "app.kubernetes.io/component";

/// The name of the pod and PVC with this serial number. Serial numbers start at 1.
#[must_use]
pub fn pod_name(cluster: &str, serial: u32) -> String {
    format!("{cluster}-{serial}")
}

/// Parses the serial number from a pod name, if the pod belongs to this cluster.
#[must_use]
pub fn serial_of(cluster: &str, pod: &str) -> Option<u32> {
    let serial = pod.strip_prefix(cluster)?.strip_prefix('-')?;
    let number: u32 = serial.parse().ok()?;
    // `db-01` and `db-+1` parse as 1, but name other objects.
    (number > 0 && number.to_string() == serial).then_some(number)
}

/// Whether `name` is that of a node of `cluster` or of one of its groups.
#[must_use]
pub fn is_node_name(cluster: &str, name: &str) -> bool {
    serial_of(cluster, name).is_some() || member_of(cluster, name).is_some()
}

/// The labels that select the pods that may take over. They never change.
#[must_use]
pub fn selector_labels(cluster: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        (names::LABEL_CLUSTER.to_owned(), cluster.to_owned()),
        (LABEL_COMPONENT.to_owned(), names::COMPONENT_NODE.to_owned()),
    ])
}

/// The labels that select the pods that archive, verify, restore and mirror.
pub(super) fn task_selector_labels(cluster: &str) -> BTreeMap<String, String> {
    let mut labels = selector_labels(cluster);
    labels.insert(LABEL_COMPONENT.to_owned(), COMPONENT_BACKUP.to_owned());
    labels
}

/// The labels that select the pods of a cluster's relay. They never change.
#[must_use]
pub fn relay_selector_labels(cluster: &str) -> BTreeMap<String, String> {
    let component = names::COMPONENT_RELAY.to_owned();
    BTreeMap::from([
        (names::LABEL_RELAY.to_owned(), cluster.to_owned()),
        (LABEL_COMPONENT.to_owned(), component),
    ])
}

/// Whether an object with these labels belongs to nodes that never take over (V12).
#[must_use]
pub fn is_never_promoted(labels: &BTreeMap<String, String>) -> bool {
    labels.get(LABEL_COMPONENT).map(String::as_str) == Some(names::COMPONENT_REPLICA)
}

/// The labels of the pods that are spread and disrupted together: all that may take over, or else
/// those of one group.
fn peer_labels(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    let mut labels = selector_labels(&cluster.name);
    if cluster.never_promoted {
        let component = names::COMPONENT_REPLICA.to_owned();
        labels.insert(LABEL_COMPONENT.to_owned(), component);
        labels.extend(group_label(cluster));
    }
    labels
}

fn group_label(cluster: &ValidatedCluster) -> Option<(String, String)> {
    Some((names::LABEL_GROUP.to_owned(), cluster.group.clone()?))
}

/// Selects the pods that are spread and disrupted together.
pub(super) fn selector(cluster: &ValidatedCluster) -> LabelSelector {
    // A replica cluster's own pods differ from its groups' only by lacking a label, and a pod that
    // two budgets select cannot be evicted.
    let outside_groups = (cluster.never_promoted && cluster.group.is_none()).then(|| {
        vec![LabelSelectorRequirement {
            key: names::LABEL_GROUP.to_owned(),
            operator: "DoesNotExist".to_owned(),
            values: None,
        }]
    });
    LabelSelector {
        match_labels: Some(peer_labels(cluster)),
        match_expressions: outside_groups,
    }
}

/// The labels on every object of a cluster.
#[must_use]
pub fn labels(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    let mut labels = peer_labels(cluster);
    labels.extend(group_label(cluster));
    for (key, value) in [
        ("app.kubernetes.io/name", names::APP_NAME),
        (LABEL_RELEASE, &cluster.name),
        (LABEL_MANAGED_BY, names::MANAGED_BY),
        ("app.kubernetes.io/version", &cluster.version),
    ] {
        labels.insert(key.to_owned(), value.to_owned());
    }
    labels
}

/// The labels on the objects that belong to one node.
#[must_use]
pub fn instance_labels(cluster: &ValidatedCluster, pod: &str) -> BTreeMap<String, String> {
    let mut labels = labels(cluster.for_node(pod));
    labels.insert(names::LABEL_INSTANCE.to_owned(), pod.to_owned());
    labels
}

/// The owner reference that has an object garbage-collected with its cluster.
#[must_use]
pub fn owner(cluster: &ValidatedCluster) -> OwnerReference {
    OwnerReference {
        api_version: format!("{}/{}", names::GROUP, names::VERSION),
        kind: "StandbyCluster".to_owned(),
        name: cluster.name.clone(),
        uid: cluster.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Whether the operator created `object` for a cluster of this name. The labels normally decide,
/// because a restore from a Kubernetes backup keeps them and drops the owner. An object that this
/// cluster controls counts even without the labels, and one that another kind controls never does.
#[must_use]
pub fn is_own(cluster: &ValidatedCluster, object: &ObjectMeta) -> bool {
    let label = |key: &str| object.labels.as_ref()?.get(key).map(String::as_str);
    let mut owners = object.owner_references.iter().flatten();
    match owners.find(|owner| owner.controller == Some(true)) {
        Some(controller) if controller.uid == cluster.uid => true,
        Some(controller) if controller.kind != "StandbyCluster" => false,
        _ => {
            label(names::LABEL_CLUSTER) == Some(&cluster.name)
                && label(LABEL_MANAGED_BY) == Some(names::MANAGED_BY)
        }
    }
}

/// Metadata for an object owned by the cluster.
pub(super) fn owned(
    cluster: &ValidatedCluster,
    name: String,
    labels: BTreeMap<String, String>,
) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(labels),
        owner_references: Some(vec![owner(cluster)]),
        ..ObjectMeta::default()
    }
}

#[cfg(test)]
mod tests;
