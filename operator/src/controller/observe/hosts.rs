//! What hosts say about whether they take pods. A hint only: the scheduler decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Taint, Toleration};
use kube::ResourceExt;
use standby_api::SpreadPolicy;
use standby_operator_core::observe::NodeFacts;
use standby_operator_core::validate::ValidatedCluster;

use super::Volumes;
use crate::k8s::cache::host_ready;

/// Taints that announce that a host is about to be removed, beside being cordoned.
const TAINTS_OF_REMOVAL: [&str; 4] = [
    "node.kubernetes.io/unschedulable",
    "ToBeDeletedByClusterAutoscaler",
    "karpenter.sh/disrupted",
    "karpenter.sh/disruption",
];
/// Whether a host takes no new pods, because somebody is about to empty it.
#[must_use]
pub fn cordoned(host: &Node) -> bool {
    cordons(host, &[])
}

/// Whether a host takes no new pods with these tolerations, because somebody is about to empty it. A pod that tolerates
/// that would come back to it.
#[must_use]
pub fn cordons(host: &Node, tolerations: &[Toleration]) -> bool {
    let Some(spec) = &host.spec else { return false };
    let unschedulable = (spec.unschedulable == Some(true)).then(|| Taint {
        key: TAINTS_OF_REMOVAL[0].to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    });
    let removal = |taint: &&Taint| TAINTS_OF_REMOVAL.contains(&taint.key.as_str());
    let taints = spec.taints.iter().flatten().filter(removal);
    let refused = |taint: &Taint| !tolerations.iter().any(|one| tolerates(one, taint));
    taints.chain(&unschedulable).any(refused)
}

/// Notes for every pod on a cordoned host whether another one could take it, with its volume: as far as can be told without
/// being the scheduler, which also knows what fits.
pub fn note_room(
    hosts: impl FnOnce() -> Vec<Arc<Node>>,
    volumes: &Volumes,
    cluster: &ValidatedCluster,
    nodes: &mut BTreeMap<String, NodeFacts>,
) {
    let pods = || nodes.values().filter_map(|facts| facts.pod.as_ref());
    if !pods().any(|pod| pod.cordoned) {
        return;
    }
    let alone = cluster.spread.hosts == SpreadPolicy::Required;
    let used: BTreeSet<String> = pods().filter_map(|pod| pod.host.clone()).collect();
    let mut hosts = hosts();
    hosts.retain(|host| takes_pods(host, cluster) && !(alone && used.contains(&host.name_any())));
    for claim in nodes.values_mut().filter_map(|facts| facts.pvc.as_mut()) {
        let volume = claim.volume.as_deref();
        claim.schedulable_elsewhere = hosts.iter().any(|host| volumes.fits(volume, host));
    }
}

fn takes_pods(host: &Node, cluster: &ValidatedCluster) -> bool {
    let labels = host.labels();
    let selected = cluster
        .node_selector
        .iter()
        .all(|(key, value)| labels.get(key) == Some(value));
    let tolerated = |taint: &Taint| {
        taint.effect == "PreferNoSchedule"
            || cluster.tolerations.iter().any(|one| tolerates(one, taint))
    };
    let taints = host.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    host_ready(host) && !cordoned(host) && selected && taints.into_iter().flatten().all(tolerated)
}

pub(super) fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let effect = toleration.effect.as_deref().unwrap_or("");
    let key = toleration.key.as_deref().unwrap_or("");
    let exists = toleration.operator.as_deref() == Some("Exists");
    (effect.is_empty() || effect == taint.effect)
        && ((key.is_empty() && exists)
            || (key == taint.key
                && (exists
                    || toleration.value.as_deref().unwrap_or("")
                        == taint.value.as_deref().unwrap_or(""))))
}
