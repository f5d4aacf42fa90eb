//! Zones, readiness, cordons and taints of hosts.

use k8s_openapi::api::core::v1::{Node, Taint, Toleration};
use kube::ResourceExt;

use crate::resources::pod::eviction::{KARPENTER_TAINTS, tolerates_karpenter};
use crate::resources::pod::tolerates;

/// Taints that mark a host as cordoned or about to be removed.
const REMOVAL_TAINTS: [&str; 4] = [
    "node.kubernetes.io/unschedulable",
    "ToBeDeletedByClusterAutoscaler",
    KARPENTER_TAINTS[0].0,
    KARPENTER_TAINTS[1].0,
];
/// The label of the hosts that Karpenter manages.
const LABEL_NODE_POOL: &str = "karpenter.sh/nodepool";
/// How the provider IDs begin that distributions set without any cloud.
const LOCAL_PROVIDERS: [&str; 3] = ["kind://", "k3s://", "rke2://"];
/// The host label that names its zone.
const LABEL_ZONE: &str = "topology.kubernetes.io/zone";

/// The label used by Kubernetes' built-in local volumes. Its value may differ from the host's name.
pub const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";

/// The taints of a host.
pub fn taints(host: &Node) -> impl Iterator<Item = &Taint> {
    host.spec.iter().flat_map(|spec| &spec.taints).flatten()
}

/// Whether `taint` keeps the scheduler from placing a pod with these tolerations.
pub fn repels(taint: &Taint, tolerations: &[Toleration]) -> bool {
    taint.effect != "PreferNoSchedule" && !tolerations.iter().any(|one| tolerates(one, taint))
}

/// The zone of a host, if it has one.
#[must_use]
pub fn zone(host: &Node) -> Option<String> {
    host.metadata.labels.as_ref()?.get(LABEL_ZONE).cloned()
}

/// Whether a host is cordoned or about to be drained.
#[must_use]
pub fn cordoned(host: &Node) -> bool {
    cordons(host, &[])
}

/// Whether a host is cordoned for pods with these tolerations. A pod that tolerates the taint would
/// be scheduled there again.
#[must_use]
pub fn cordons(host: &Node, tolerations: &[Toleration]) -> bool {
    let Some(spec) = &host.spec else { return false };
    let unschedulable = (spec.unschedulable == Some(true)).then(|| Taint {
        key: REMOVAL_TAINTS[0].to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    });
    let removal = |taint: &&Taint| REMOVAL_TAINTS.contains(&taint.key.as_str());
    let taints = taints(host).filter(removal);
    let untolerated = |taint: &Taint| !tolerations.iter().any(|one| tolerates(one, taint));
    taints.chain(&unschedulable).any(untolerated)
}

/// Whether Karpenter is removing a host. Unlike a drained host, it does not come back. The taint alone
/// does not show that: Karpenter withdraws it if it gets no new host.
#[must_use]
pub fn is_expiring(host: &Node) -> bool {
    host.metadata.deletion_timestamp.is_some()
        && taints(host).any(|taint| KARPENTER_TAINTS.iter().any(|(key, _)| *key == taint.key))
}

/// Whether Karpenter would terminate a host without waiting for a pod with these tolerations.
#[must_use]
pub fn skips_drain(host: &Node, tolerations: &[Toleration]) -> bool {
    host.labels().contains_key(LABEL_NODE_POOL) && tolerates_karpenter(tolerations)
}

/// Whether a host is a cloud provider's. No host shows that cluster-autoscaler manages it, but it and
/// Karpenter find a machine by its provider ID.
#[must_use]
pub fn is_in_cloud(host: &Node) -> bool {
    let id = host
        .spec
        .as_ref()
        .and_then(|spec| spec.provider_id.as_ref());
    id.is_some_and(|id| !LOCAL_PROVIDERS.iter().any(|local| id.starts_with(local)))
}

/// Whether the kubelet reports the host as ready.
#[must_use]
pub fn host_ready(host: &Node) -> bool {
    host.status
        .as_ref()
        .and_then(|status| status.conditions.as_ref())
        .and_then(|conditions| conditions.iter().find(|c| c.type_ == "Ready"))
        .is_none_or(|ready| ready.status == "True")
}
