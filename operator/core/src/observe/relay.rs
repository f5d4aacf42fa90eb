//! Finds the hosts that have no ready relay, or a starved one.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use kube::ResourceExt;

use super::hosts::is_selected;
use crate::model::{HostWithoutRelay, NodeFacts, RelayAbsence, RelayFacts, RelayHosts};
use crate::observe::host::{host_ready, repels, taints};
use crate::observe::pod::{condition, phase};
use crate::spec::relay::CONTAINER;

/// The taints that Kubernetes makes the pods of every `DaemonSet` tolerate.
const ALWAYS_TOLERATED: [&str; 6] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.kubernetes.io/disk-pressure",
    "node.kubernetes.io/memory-pressure",
    "node.kubernetes.io/pid-pressure",
    "node.kubernetes.io/unschedulable",
];

/// The objects of a cluster's relay.
pub struct RelayObjects<'a> {
    /// The status of its `DaemonSet`.
    pub status: Option<RelayHosts>,
    /// The pod template of its `DaemonSet`.
    pub template: Option<&'a PodSpec>,
    /// Its pods, once they have been listed.
    pub pods: Option<&'a [Arc<Pod>]>,
}

/// Adds what the objects show of a cluster's relays to `facts`.
pub fn relays(
    objects: &RelayObjects<'_>,
    hosts: impl Iterator<Item = Arc<Node>>,
    is_hibernated: bool,
    facts: &mut RelayFacts,
) {
    if is_hibernated {
        // No host should have a relay, and no fallback may keep the address of a deleted pod.
        facts.uncovered = Some(Vec::new());
        return;
    }
    facts.hosts = objects.status;
    facts.uncovered = (objects.pods).map(|pods| uncovered(hosts, objects.template, pods));
}

/// Finds the hosts of the relays that the `nodes` report as starved. Only if the interface `moves_clients`
/// without a failed request can such a relay step aside.
pub fn starved_relays<'a>(
    pods: impl FnOnce() -> Vec<Arc<Pod>>,
    nodes: impl Iterator<Item = &'a NodeFacts>,
    moves_clients: bool,
    facts: &mut RelayFacts,
) {
    let reports = nodes.filter_map(NodeFacts::live);
    let reported: HashMap<_, _> = reports
        .flat_map(|report| &report.pressure.starved_relays)
        .collect();
    if reported.is_empty() {
        return;
    }
    for pod in pods() {
        let host = pod.spec.as_ref().and_then(intended_host);
        let (Some(host), Some(status), None) =
            (host, &pod.status, &pod.metadata.deletion_timestamp)
        else {
            continue;
        };
        let further = status.pod_ips.iter().flatten().map(|address| &address.ip);
        for address in status
            .pod_ip
            .iter()
            .chain(further)
            .filter_map(|ip| ip.parse::<IpAddr>().ok())
        {
            if let Some(wants_bypass) = reported.get(&address) {
                facts.add_starved(address, host, moves_clients && **wants_bypass);
                facts.cpu_limit = facts.cpu_limit.take().or_else(|| cpu_limit(&pod));
            }
        }
    }
}

fn cpu_limit(pod: &Pod) -> Option<String> {
    let mut containers = pod.spec.as_ref()?.containers.iter();
    let relay = containers.find(|container| container.name == CONTAINER)?;
    let limits = relay.resources.as_ref()?.limits.as_ref()?;
    Some(limits.get("cpu")?.0.clone())
}

/// Without a `template`, every host should have a relay.
fn uncovered(
    hosts: impl Iterator<Item = Arc<Node>>,
    template: Option<&PodSpec>,
    pods: &[Arc<Pod>],
) -> Vec<HostWithoutRelay> {
    let mut pods_on: HashMap<&str, Vec<&Pod>> = HashMap::new();
    for pod in pods {
        if let Some(host) = pod.spec.as_ref().and_then(intended_host) {
            pods_on.entry(host).or_default().push(pod);
        }
    }
    let without_relay = |host: Arc<Node>| {
        let name = host.name_any();
        let pods = pods_on.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        let absence = if pods.iter().any(|pod| is_endpoint(pod)) {
            return None;
        } else if !host_ready(&host) {
            RelayAbsence::HostNotReady
        } else if template.is_some_and(|template| !runs_on(template, &host)) {
            RelayAbsence::NotSelected
        } else if pods.iter().any(|pod| has_started(pod)) {
            RelayAbsence::Failed
        } else if pods.is_empty() {
            RelayAbsence::NotCreated
        } else {
            RelayAbsence::Pending
        };
        Some(HostWithoutRelay { absence, name })
    };
    let mut found: Vec<_> = hosts.filter_map(without_relay).collect();
    found.sort();
    found
}

/// The host of a `DaemonSet`'s pod. Until the pod is scheduled, only its affinity names it.
fn intended_host(pod: &PodSpec) -> Option<&str> {
    pod.node_name.as_deref().or_else(|| {
        let affinity = pod.affinity.as_ref()?.node_affinity.as_ref()?;
        let required = &affinity.required_during_scheduling_ignored_during_execution;
        let term = required.as_ref()?.node_selector_terms.first()?;
        let name = term.match_fields.as_ref()?.first()?;
        Some(name.values.as_ref()?.first()?)
    })
}

/// Whether Kubernetes lists the pod as a ready endpoint of its Service.
fn is_endpoint(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && condition(pod, "Ready", "True").is_some()
}

fn has_started(pod: &Pod) -> bool {
    phase(pod).is_some_and(|phase| phase != "Pending")
}

fn runs_on(template: &PodSpec, host: &Node) -> bool {
    let tolerations = template.tolerations.as_deref().unwrap_or_default();
    let mut taints = taints(host).filter(|taint| !ALWAYS_TOLERATED.contains(&taint.key.as_str()));
    let labels = template.node_selector.iter().flatten();
    is_selected(host, labels, template.affinity.as_ref())
        && !taints.any(|taint| repels(taint, tolerations))
}

#[cfg(test)]
mod tests;
