//! Adapts a cluster's spec for a copy that runs beside it.
//!
//! The copy must take nothing that the source holds, such as a port, an address or its hosts, and must
//! not depend on anything that was issued for the source's name.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use kube::api::ObjectMeta;
use serde_json::Value;
use standby_api::{Deletion, Durability, StandbyCluster, StandbyClusterSpec};

/// How the labels and annotations begin that describe the source's object or are requests to it.
const NEVER_KEPT: [&str; 2] = ["standby.dev/", "kubectl.kubernetes.io/"];
/// How those begin by which a deployment tool recognizes its objects. It would prune a copy with them.
const TRACKING: [&str; 7] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "applyset.kubernetes.io/",
    "argocd.argoproj.io/",
    "helm.toolkit.fluxcd.io/",
    "kustomize.toolkit.fluxcd.io/",
    "meta.helm.sh/",
];

/// What the source keeps to itself, as paths in which `*` is any field or item.
const EXCLUSIVE_FIELDS: [&str; 8] = [
    "services.*.nodePort",
    "replicaGroups.*.service.nodePort",
    "podTemplate.spec.*.*.ports.*.hostPort",
    "replicaGroups.*.podTemplate.spec.*.*.ports.*.hostPort",
    // These select the source's pods. Without a selector, a constraint spreads the copy's.
    "placement.topologySpreadConstraints.*.labelSelector",
    "replicaGroups.*.placement.topologySpreadConstraints.*.labelSelector",
    // Its certificate names the source's Services.
    "tls.serverSecret",
    "failover.preference.nodes",
];
/// The Services. An annotation may claim an address or a DNS name, but may also be what keeps a load
/// balancer private. So a Service with annotations goes back to the default, a cluster IP.
const SERVICES: [&str; 2] = ["services.*", "replicaGroups.*.service"];
/// The rules that would keep the copy off the source's hosts. `placement.spread` still spreads it.
const ANTI_AFFINITIES: [&str; 2] = [
    "placement.affinity.podAntiAffinity",
    "replicaGroups.*.placement.affinity.podAntiAffinity",
];

/// The labels and annotations that a cluster which is restored from `source` keeps.
pub(super) fn metadata(source: &StandbyCluster, is_copy: bool) -> ObjectMeta {
    let kept = |all: &BTreeMap<String, String>| {
        let mut kept = all.clone();
        kept.retain(|key, _| {
            let is_among = |prefixes: &[&str]| prefixes.iter().any(|start| key.starts_with(start));
            !(is_among(&NEVER_KEPT) || is_copy && is_among(&TRACKING))
        });
        Some(kept).filter(|kept| !kept.is_empty())
    };
    ObjectMeta {
        labels: kept(source.labels()),
        annotations: kept(source.annotations()),
        ..ObjectMeta::default()
    }
}

/// Reduces `spec` to one node that is not exposed, and that leaves nothing behind.
pub(super) fn reduce_to_scratch(spec: &mut StandbyClusterSpec) {
    let defaults = StandbyClusterSpec::for_unread();
    (spec.instances, spec.synchronous_standbys) = (1, 1);
    spec.durability = Durability::Available;
    (spec.failover, spec.services) = (defaults.failover, defaults.services);
    (spec.relay, spec.replica_groups) = (None, Vec::new());
    (spec.storage.deletion_policy, spec.deletion_protection) = (Deletion::Delete, false);
    // That class is the user's choice for temporary volumes.
    if let Some(class) = (spec.backup.take()).and_then(|backup| backup.verify.storage_class_name) {
        spec.storage.storage_class_name = Some(class);
    }
    if let Some(zeo) = &mut spec.zeo {
        zeo.pack.schedule = None;
    }
}

/// Removes from `spec` what the source cannot share, and returns the paths of the removed fields.
pub(super) fn remove_exclusive(spec: &mut Value) -> Vec<String> {
    let mut removed = Vec::new();
    let mut remove_all = |paths: &[&str], is_due: &dyn Fn(&str, &Value) -> bool| {
        let start = removed.len();
        for path in paths {
            remove(spec, path, "spec", is_due, &mut removed);
        }
        let values = removed[start..].iter().map(|(_, value)| value.to_string());
        values.collect::<String>()
    };
    remove_all(&SERVICES, &|_, service| {
        service.get("annotations").is_some()
    });
    remove_all(&EXCLUSIVE_FIELDS, &|_, _| true);
    // The source's pods keep their anti-affinity, which repels every pod with the labels that it names.
    let rules = remove_all(&ANTI_AFFINITIES, &|_, _| true);
    let labels = ["podMetadata.labels.*", "inheritedMetadata.labels.*"];
    remove_all(&labels, &|label, _| rules.contains(&format!("\"{label}\"")));
    remove_all(&["inheritedMetadata.*.*"], &|key, _| {
        TRACKING.iter().any(|start| key.starts_with(start))
    });
    removed.into_iter().map(|(path, _)| path).collect()
}

/// Moves the fields at `path` below `value`, which is at `prefix`, to `removed` if they are due.
fn remove(
    value: &mut Value,
    path: &str,
    prefix: &str,
    is_due: &dyn Fn(&str, &Value) -> bool,
    removed: &mut Vec<(String, Value)>,
) {
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    match value {
        Value::Array(items) if step == "*" => {
            for (index, item) in items.iter_mut().enumerate() {
                remove(item, rest, &format!("{prefix}[{index}]"), is_due, removed);
            }
        }
        Value::Object(fields) => fields.retain(|name, field| {
            if step != "*" && step != name {
                return true;
            }
            let prefix = format!("{prefix}.{name}");
            if !rest.is_empty() {
                remove(field, rest, &prefix, is_due, removed);
            } else if is_due(name, field) {
                removed.push((prefix, field.take()));
                return false;
            }
            true
        }),
        _ => {}
    }
}
