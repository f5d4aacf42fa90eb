//! Estimates whether hosts can accept pods. This is only a hint; the scheduler decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Affinity, Node, Taint};
use kube::ResourceExt;
use standby_api::SpreadPolicy;
use standby_operator_core::model::NodeFacts;
use standby_operator_core::resources::pod::tolerates;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::volumes::{Volumes, fits};
use crate::k8s::host::{cordoned, host_ready};

/// If any pod is on a cordoned host, marks each PVC whose pod could move to another host with its
/// volume. This is an estimate that ignores resource requests.
pub fn mark_movable(
    hosts: impl FnOnce() -> Vec<Arc<Node>>,
    volumes: &Volumes,
    cluster: &ValidatedCluster,
    nodes: &mut BTreeMap<String, NodeFacts>,
) {
    let mut pods = nodes.values().filter_map(|facts| facts.pod.as_ref());
    if !pods.any(|pod| pod.cordoned) {
        return;
    }
    // Candidates are spread together, and each other group by itself.
    let peers = |name: &str| {
        let spec = cluster.for_node(name);
        spec.group.clone().filter(|_| spec.never_promoted)
    };
    let used: BTreeSet<(Option<String>, String)> = nodes
        .iter()
        .filter_map(|(name, facts)| Some((peers(name), facts.pod.as_ref()?.host.clone()?)))
        .collect();
    let hosts = hosts();
    for (name, facts) in nodes {
        let Some(pvc) = &mut facts.pvc else { continue };
        let spec = cluster.for_node(name);
        let one_per_host = spec.spread.hosts != SpreadPolicy::Preferred;
        pvc.schedulable_elsewhere = hosts.iter().any(|host| {
            is_schedulable(host, spec)
                && !(one_per_host && used.contains(&(peers(name), host.name_any())))
                && volumes.fits(pvc.volume.as_deref(), host)
        });
    }
}

/// Whether a host has the labels of a node selector, and meets a required node affinity.
pub(super) fn is_selected<'a>(
    host: &Node,
    mut labels: impl Iterator<Item = (&'a String, &'a String)>,
    affinity: Option<&Affinity>,
) -> bool {
    let affinity = affinity.and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| {
        affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    labels.all(|(key, value)| host.labels().get(key) == Some(value))
        && required.is_none_or(|hosts| fits(hosts, host))
}

fn is_schedulable(host: &Node, cluster: &ValidatedCluster) -> bool {
    let affinity = &cluster.scheduling.affinity;
    let selected = is_selected(host, cluster.node_selector.iter(), Some(affinity));
    let tolerated = |taint: &Taint| {
        taint.effect == "PreferNoSchedule"
            || cluster.tolerations.iter().any(|one| tolerates(one, taint))
    };
    let taints = host.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    host_ready(host) && !cordoned(host) && selected && taints.into_iter().flatten().all(tolerated)
}
