//! Where a node's pod may run: tolerations, spread and affinity.

use k8s_openapi::api::core::v1::{
    Affinity, NodeSelector, NodeSelectorTerm, Pod, PodAffinityTerm, Taint, Toleration,
    TopologySpreadConstraint,
};
use standby_api::{SpreadPolicy, names};

use crate::resources::meta;
use crate::spec::validate::ValidatedCluster;

/// The taints that Kubernetes puts on an unreachable host. Pods tolerate them indefinitely, so that
/// the operator, not an eviction timer, decides when to replace a node.
const HOST_TAINTS: [&str; 2] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
];

const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";

/// Whether `spread.hosts: Required` is in effect: nodes share a host only for lack of another.
#[must_use]
pub fn requires_host_spread(cluster: &ValidatedCluster) -> bool {
    let mut given = cluster.pod.scheduling.spread_constraints.iter();
    cluster.pod.placement.spread.hosts == SpreadPolicy::Required
        && given.all(|constraint| constraint.topology_key != LABEL_HOSTNAME)
}

/// Turns a pod's spread over hosts into a preference.
pub fn allow_shared_host(pod: &mut Pod) {
    let spec = pod.spec.get_or_insert_default();
    for constraint in spec.topology_spread_constraints.iter_mut().flatten() {
        if constraint.topology_key == LABEL_HOSTNAME {
            "ScheduleAnyway".clone_into(&mut constraint.when_unsatisfiable);
        }
    }
}

/// Restricts a pod to the hosts that can attach its volume.
///
/// The scheduler does this too, but its topology spread calculation counts hosts that the volume
/// can never reach, and may then find no host at all (kubernetes#116629).
pub fn pin_to_volume(pod: &mut Pod, volume: &str, affinity: Option<NodeSelector>) {
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(names::ANNOTATION_VOLUME.to_owned(), volume.to_owned());
    let Some(hosts) = affinity else { return };
    let spec = pod.spec.get_or_insert_default();
    let affinity = spec.affinity.get_or_insert_default();
    let of_hosts = affinity.node_affinity.get_or_insert_default();
    let required = &mut of_hosts.required_during_scheduling_ignored_during_execution;
    *required = Some(match required.take() {
        Some(own) => intersection(&own, &hosts),
        None => hosts,
    });
}

/// Selects the hosts that both select. A selector's terms are alternatives.
fn intersection(one: &NodeSelector, other: &NodeSelector) -> NodeSelector {
    fn joined<T: Clone>(one: Option<&[T]>, other: Option<&[T]>) -> Option<Vec<T>> {
        let all = [one.unwrap_or_default(), other.unwrap_or_default()].concat();
        (!all.is_empty()).then_some(all)
    }
    let mut node_selector_terms = Vec::new();
    for a in &one.node_selector_terms {
        node_selector_terms.extend(other.node_selector_terms.iter().map(|b| NodeSelectorTerm {
            match_expressions: joined(
                a.match_expressions.as_deref(),
                b.match_expressions.as_deref(),
            ),
            match_fields: joined(a.match_fields.as_deref(), b.match_fields.as_deref()),
        }));
    }
    NodeSelector {
        node_selector_terms,
    }
}

/// Whether a toleration matches a taint.
#[must_use]
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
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

pub(super) fn tolerations(cluster: &ValidatedCluster) -> Vec<Toleration> {
    let mut tolerations = cluster.pod.placement.tolerations.clone();
    tolerations.extend(HOST_TAINTS.map(|taint| Toleration {
        key: Some(taint.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    }));
    tolerations
}

/// The host label and the policy of each topology level.
fn levels(cluster: &ValidatedCluster) -> [(&'static str, SpreadPolicy); 2] {
    let spread = &cluster.pod.placement.spread;
    [
        (LABEL_HOSTNAME, spread.hosts),
        ("topology.kubernetes.io/zone", spread.zones),
    ]
}

/// The user's affinity, and an anti-affinity for each exclusive level. A spread constraint cannot
/// leave a pod pending, because it counts only the hosts that exist.
pub(super) fn affinity(cluster: &ValidatedCluster) -> Option<Affinity> {
    let mut affinity = cluster.pod.scheduling.affinity.clone();
    for (key, policy) in levels(cluster) {
        if policy == SpreadPolicy::Exclusive {
            let apart = affinity.pod_anti_affinity.get_or_insert_default();
            let required = &mut apart.required_during_scheduling_ignored_during_execution;
            required.get_or_insert_default().push(PodAffinityTerm {
                label_selector: Some(meta::selector(cluster)),
                topology_key: key.to_owned(),
                ..PodAffinityTerm::default()
            });
        }
    }
    (affinity != Affinity::default()).then_some(affinity)
}

/// The constraints of `placement.spread`, unless the user has one for the same label, and the user's.
pub(super) fn spread(cluster: &ValidatedCluster) -> Vec<TopologySpreadConstraint> {
    let given = &cluster.pod.scheduling.spread_constraints;
    let own = levels(cluster)
        .into_iter()
        .filter(|(key, _)| given.iter().all(|other| other.topology_key != *key))
        .map(|(key, policy)| TopologySpreadConstraint {
            max_skew: 1,
            topology_key: key.to_owned(),
            when_unsatisfiable: match policy {
                SpreadPolicy::Required | SpreadPolicy::Exclusive => "DoNotSchedule",
                SpreadPolicy::Preferred => "ScheduleAnyway",
            }
            .to_owned(),
            ..TopologySpreadConstraint::default()
        });
    let honor = || Some("Honor".to_owned());
    let complete = |constraint: TopologySpreadConstraint| TopologySpreadConstraint {
        label_selector: constraint
            .label_selector
            .or_else(|| Some(meta::selector(cluster))),
        // Ignore lost and cordoned hosts. Counting them would leave replacement pods unschedulable.
        node_taints_policy: constraint.node_taints_policy.or_else(honor),
        node_affinity_policy: constraint.node_affinity_policy.or_else(honor),
        ..constraint
    };
    own.chain(given.iter().cloned()).map(complete).collect()
}
