//! Decides whether an autoscaler may remove a pod's host. Without an annotation, cluster-autoscaler
//! never does, because it knows only Kubernetes' own controllers. Karpenter always may, even if a
//! volume goes with the host.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};
use standby_api::Durability;

use super::tolerates;
use crate::resources::meta::is_node_name;
use crate::spec::validate::ValidatedCluster;

/// The annotation that cluster-autoscaler reads.
pub const ANNOTATION_SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// The annotation that keeps Karpenter from removing a host.
pub const ANNOTATION_DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";
/// The key and value of the taint with which Karpenter drains a host, and those before Karpenter 1.0.
pub const KARPENTER_TAINTS: [(&str, &str); 2] = [
    ("karpenter.sh/disrupted", ""),
    ("karpenter.sh/disruption", "disrupting"),
];

/// Whether a pod tolerates Karpenter's taint. Karpenter then ignores its annotation and its
/// disruption budget, and the scheduler may put it on a host that is being removed.
#[must_use]
pub fn tolerates_karpenter(tolerations: &[Toleration]) -> bool {
    KARPENTER_TAINTS.into_iter().any(|(key, value)| {
        let taint = Taint {
            key: key.to_owned(),
            value: Some(value.to_owned()),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        tolerations.iter().any(|one| tolerates(one, &taint))
    })
}

/// What to do with a pod's annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Set it to whether the pod's volume can move to another host.
    FromVolume,
    /// Remove it.
    Remove,
}

/// Whether `spec.podMetadata` sets the annotation `key`.
fn is_annotated(cluster: &ValidatedCluster, key: &str) -> bool {
    cluster.pod.metadata.annotations.contains_key(key)
}

/// The update for the pod `name`, whose annotation has the value `current`. Only nodes get one.
#[must_use]
pub fn update(cluster: &ValidatedCluster, name: &str, current: Option<&str>) -> Option<Update> {
    if !is_node_name(&cluster.name, name) || is_annotated(cluster, ANNOTATION_SAFE_TO_EVICT) {
        return None;
    }
    match (current, serves_without(cluster, name)) {
        (None, true) => Some(Update::FromVolume),
        (Some("true"), false) => Some(Update::Remove),
        _ => None,
    }
}

/// Whether the pod `name` needs [`ANNOTATION_DO_NOT_DISRUPT`] if its volume cannot move.
#[must_use]
pub fn lacks_protection(
    cluster: &ValidatedCluster,
    name: &str,
    annotations: &BTreeMap<String, String>,
) -> bool {
    is_node_name(&cluster.name, name)
        && !annotations.contains_key(ANNOTATION_DO_NOT_DISRUPT)
        && !is_annotated(cluster, ANNOTATION_DO_NOT_DISRUPT)
}

/// Puts a protected copy of each of `variants` ahead of them, for a pod whose volume cannot move. The
/// originals remain, because an admission policy may forbid the annotation.
#[must_use]
pub fn protected_first(cluster: &ValidatedCluster, variants: Vec<Pod>) -> Vec<Pod> {
    if is_annotated(cluster, ANNOTATION_DO_NOT_DISRUPT) {
        return variants;
    }
    let mut all = variants.clone();
    for pod in &mut all {
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.insert(ANNOTATION_DO_NOT_DISRUPT.to_owned(), "true".to_owned());
    }
    all.extend(variants);
    all
}

/// Whether the other nodes can do the work of the node `name`.
fn serves_without(cluster: &ValidatedCluster, name: &str) -> bool {
    let own = cluster.for_node(name);
    if own.never_promoted {
        return own.instances > 1;
    }
    let groups = cluster.groups.iter().filter(|group| !group.never_promoted);
    let candidates = cluster.instances + groups.map(|group| group.instances).sum::<usize>();
    let needed = match cluster.durability {
        Durability::Strict => 2,
        Durability::Available => 1,
    };
    candidates > needed
}
