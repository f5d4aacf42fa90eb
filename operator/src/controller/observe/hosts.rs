//! Estimates whether hosts can accept pods. This is only a hint; the scheduler decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt;
use standby_api::SpreadPolicy;
use standby_operator_core::model::NodeFacts;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::Volumes;
use crate::k8s::host::{cordoned, host_ready, tolerates};

/// If any pod is on a cordoned host, marks each PVC whose pod could move to another host with its
/// volume. This is an estimate that ignores resource requests.
pub fn mark_movable(
    hosts: impl FnOnce() -> Vec<Arc<Node>>,
    volumes: &Volumes,
    cluster: &ValidatedCluster,
    nodes: &mut BTreeMap<String, NodeFacts>,
) {
    let pods = || nodes.values().filter_map(|facts| facts.pod.as_ref());
    if !pods().any(|pod| pod.cordoned) {
        return;
    }
    let one_per_host = cluster.spread.hosts == SpreadPolicy::Required;
    let used: BTreeSet<String> = pods().filter_map(|pod| pod.host.clone()).collect();
    let mut hosts = hosts();
    hosts.retain(|host| {
        is_schedulable(host, cluster) && !(one_per_host && used.contains(&host.name_any()))
    });
    for pvc in nodes.values_mut().filter_map(|facts| facts.pvc.as_mut()) {
        let volume = pvc.volume.as_deref();
        pvc.schedulable_elsewhere = hosts.iter().any(|host| volumes.fits(volume, host));
    }
}

fn is_schedulable(host: &Node, cluster: &ValidatedCluster) -> bool {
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
