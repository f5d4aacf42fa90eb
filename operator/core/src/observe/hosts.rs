//! Estimates whether hosts can accept pods. This is only a hint; the scheduler decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Affinity, Node};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use standby_api::SpreadPolicy;
use standby_api::names::ANNOTATION_ELIGIBLE_HOSTS;

use super::volumes::{Volumes, fits};
use crate::model::NodeFacts;
use crate::observe::host::{cordoned, host_ready, repels, taints};
use crate::resources::pod::requires_host_spread;
use crate::spec::validate::ValidatedCluster;

/// If any pod is on a cordoned or shared host, notes in each PVC whether its node could move to another
/// host. This is an estimate that ignores resource requests.
pub fn mark_movable(
    hosts: impl FnOnce() -> Vec<Arc<Node>>,
    volumes: &Volumes,
    cluster: &ValidatedCluster,
    nodes: &mut BTreeMap<String, NodeFacts>,
) {
    let mut pods = nodes.values().filter_map(|facts| facts.pod.as_ref());
    let mut seen = BTreeSet::new();
    if !pods.any(|pod| pod.cordoned || pod.host.as_ref().is_some_and(|host| !seen.insert(host))) {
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
        let one_per_host = spec.pod.placement.spread.hosts != SpreadPolicy::Preferred;
        pvc.schedulable_elsewhere = hosts.iter().any(|host| {
            is_schedulable(host, spec)
                && !(one_per_host && used.contains(&(peers(name), host.name_any())))
                && (pvc.bound_to_host.is_some() || volumes.fits(pvc.volume.as_deref(), host))
        });
        pvc.eligible_hosts = eligible_hosts(&hosts, spec).unwrap_or(0);
    }
}

/// Records on a new pod or PVC of `spec` how many hosts the scheduler can choose from.
pub fn record_eligible_hosts(
    object: &mut ObjectMeta,
    hosts: &[Arc<Node>],
    spec: &ValidatedCluster,
) {
    if let Some(count) = eligible_hosts(hosts, spec) {
        let annotations = object.annotations.get_or_insert_default();
        annotations.insert(ANNOTATION_ELIGIBLE_HOSTS.to_owned(), count.to_string());
    }
}

/// What [`record_eligible_hosts`] has recorded.
pub(super) fn hosts_at_creation(object: &impl ResourceExt) -> Option<usize> {
    let count = object.annotations().get(ANNOTATION_ELIGIBLE_HOSTS)?;
    count.parse().ok()
}

fn eligible_hosts(hosts: &[Arc<Node>], spec: &ValidatedCluster) -> Option<usize> {
    let eligible = hosts.iter().filter(|host| is_schedulable(host, spec));
    requires_host_spread(spec).then(|| eligible.count())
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
    let (pod, placement) = (&cluster.pod, &cluster.pod.placement);
    let affinity = &pod.scheduling.affinity;
    let architecture = host.labels().get("kubernetes.io/arch");
    let runs_image = pod.architecture.is_none() || pod.architecture.as_ref() == architecture;
    let selected = runs_image && is_selected(host, placement.node_selector.iter(), Some(affinity));
    let is_repelled = taints(host).any(|taint| repels(taint, &placement.tolerations));
    host_ready(host) && !cordoned(host) && selected && !is_repelled
}
