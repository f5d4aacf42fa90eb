//! The pod of one node.

mod container;
pub mod eviction;
mod hash;
pub mod resource_quota;
mod scheduling;
mod volumes;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    LocalObjectReference, Pod, PodSecurityContext, PodSpec, SeccompProfile,
};
use standby_api::names;

use self::container::container;
pub(super) use self::container::{PORT_NAME_PROBE, tcp_port, variable};
pub(super) use self::hash::short_hash;
pub use self::hash::{LAYOUT_VERSION, built_from};
use self::scheduling::{affinity, spread, tolerations};
pub use self::scheduling::{allow_shared_host, pin_to_volume, requires_host_spread, tolerates};
pub use self::volumes::references;
use self::volumes::volumes;
pub(super) use self::volumes::{claim, secret_source};
use super::{limits, meta};
use crate::spec::groups::member_of;
pub use crate::spec::pod_template::CONTAINER;
use crate::spec::validate::ValidatedCluster;

/// Keep Istio and Linkerd from intercepting the nodes' own mutual TLS.
pub(super) const MESH_LABELS: [(&str, &str); 2] = [
    ("istio.io/dataplane-mode", "none"),
    ("sidecar.istio.io/inject", "false"),
];
pub(super) const MESH_ANNOTATIONS: [(&str, &str); 1] = [("linkerd.io/inject", "disabled")];

/// Builds a node's pod. The `standby.dev/built-from` annotation holds the hash of the spec.
#[must_use]
pub fn pod(cluster: &ValidatedCluster, name: &str) -> Pod {
    let cluster = cluster.for_node(name);
    let given = &cluster.pod.metadata;
    let mut labels = without_mesh(&given.labels, &given.annotations, &MESH_LABELS);
    labels.extend(given.labels.clone());
    labels.extend(meta::instance_labels(cluster, name));
    let mut annotations = without_mesh(&given.labels, &given.annotations, &MESH_ANNOTATIONS);
    annotations.extend(given.annotations.clone());
    annotations.insert(names::ANNOTATION_BUILT_FROM.to_owned(), built_from(cluster));
    if !cluster.authenticates_clients() {
        annotations.insert(
            names::ANNOTATION_NO_CREDENTIALS.to_owned(),
            "true".to_owned(),
        );
    }
    let mut metadata = meta::owned(cluster, name.to_owned(), labels);
    metadata.annotations = Some(annotations);
    let mut spec = spec(cluster, name);
    cluster.pod.template.apply_to(&mut spec);
    select_architecture(cluster, &mut spec);
    Pod {
        metadata,
        spec: Some(spec),
        status: None,
    }
}

/// Keeps a pod on hosts that can run the node image. The scheduler ignores an image's architecture.
pub(super) fn select_architecture(cluster: &ValidatedCluster, spec: &mut PodSpec) {
    let mut images = spec
        .containers
        .iter()
        .filter_map(|container| container.image.as_ref());
    if let Some(architecture) = &cluster.pod.architecture
        && images.any(|image| *image == cluster.pod.image)
    {
        let selector = spec.node_selector.get_or_insert_default();
        let entry = selector.entry("kubernetes.io/arch".to_owned());
        entry.or_insert_with(|| architecture.clone());
    }
}

/// The opt-outs that the user has not overridden. Istio reads its sidecar switch as a label or an
/// annotation.
pub(super) fn without_mesh(
    labels: &BTreeMap<String, String>,
    annotations: &BTreeMap<String, String>,
    opt_outs: &[(&str, &str)],
) -> BTreeMap<String, String> {
    let is_set = |key: &str| labels.contains_key(key) || annotations.contains_key(key);
    let unset = opt_outs.iter().copied().filter(|(key, _)| !is_set(key));
    unset
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

fn spec(cluster: &ValidatedCluster, name: &str) -> PodSpec {
    // The view may still need a node of a removed group, whose volume is not where the cluster's
    // own pods run.
    let is_in_removed_group = cluster.group.is_none() && member_of(&cluster.name, name).is_some();
    let (placement, pull_secrets) = (&cluster.pod.placement, &cluster.pod.image_pull_secrets);
    let has_selector = !placement.node_selector.is_empty() && !is_in_removed_group;
    PodSpec {
        affinity: affinity(cluster).filter(|_| !is_in_removed_group),
        // Nodes never talk to the Kubernetes API (V9).
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        containers: vec![container(cluster, name)],
        image_pull_secrets: (!pull_secrets.is_empty()).then(|| {
            let reference = |name: &String| LocalObjectReference { name: name.clone() };
            pull_secrets.iter().map(reference).collect()
        }),
        node_selector: has_selector.then(|| placement.node_selector.clone()),
        priority_class_name: placement.priority_class_name.clone(),
        restart_policy: Some("Always".to_owned()),
        security_context: Some(PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: Some(limits::NODE_UID),
            run_as_group: Some(limits::NODE_UID),
            fs_group: Some(limits::NODE_UID),
            // Avoid a recursive chown of a large volume on every restart.
            fs_group_change_policy: Some("OnRootMismatch".to_owned()),
            seccomp_profile: Some(SeccompProfile {
                type_: "RuntimeDefault".to_owned(),
                ..SeccompProfile::default()
            }),
            ..PodSecurityContext::default()
        }),
        termination_grace_period_seconds: Some(limits::TERMINATION_GRACE_SECONDS),
        tolerations: Some(tolerations(cluster)),
        topology_spread_constraints: Some(spread(cluster)),
        volumes: Some(volumes(cluster, name)),
        ..PodSpec::default()
    }
}
