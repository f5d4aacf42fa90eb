//! The pod of one node.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, Container, ContainerPort, HTTPGetAction, LocalObjectReference,
    NodeAffinity, NodeSelector, PersistentVolumeClaimVolumeSource, Pod, PodSecurityContext,
    PodSpec, Probe, SeccompProfile, SecretVolumeSource, SecurityContext, Toleration,
    TopologySpreadConstraint, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use standby_api::{
    Client, ImagePullPolicy, Interface, NodeRole, Reads, Spread, SpreadPolicy, names,
};

use super::{limits, meta, secret};
use crate::spec::groups::member_of;
use crate::spec::quantity::thousandths;
use crate::spec::validate::ValidatedCluster;

/// The name of the only container.
pub const CONTAINER: &str = "node";
const VOLUME_DATA: &str = "data";
const VOLUME_TLS: &str = "tls";
const VOLUME_SITE: &str = "site";
const PORT_NAME_PROBE: &str = "probe";
/// Length of the spec hash, in bytes.
const HASH_BYTES: usize = 8;
/// The version of the pod layout. Running pods pick up a change to this module only when this
/// number is raised, so that an operator upgrade does not restart every cluster for a minor change.
pub const LAYOUT_VERSION: u32 = 1;
/// The taints that Kubernetes puts on an unreachable host. Pods tolerate them indefinitely, so that
/// the operator, not an eviction timer, decides when to replace a node.
const HOST_TAINTS: [&str; 2] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
];

/// Builds a node's pod. `role` is its role in the recorded view, if there is one, and only sets a
/// label. The `standby.dev/built-from` annotation holds the hash of the spec.
#[must_use]
pub fn pod(cluster: &ValidatedCluster, name: &str, role: Option<NodeRole>) -> Pod {
    let cluster = cluster.for_node(name);
    let mut labels = cluster.pod_labels.clone();
    labels.extend(meta::instance_labels(cluster, name));
    if let Some(role) = role {
        labels.insert(names::LABEL_ROLE.to_owned(), role.as_str().to_owned());
    }
    let mut annotations = cluster.pod_annotations.clone();
    annotations.insert(names::ANNOTATION_BUILT_FROM.to_owned(), built_from(cluster));
    let mut metadata = meta::owned(cluster, name.to_owned(), labels);
    metadata.annotations = Some(annotations);
    Pod {
        metadata,
        spec: Some(spec(cluster, name)),
        status: None,
    }
}

/// Restricts a pod to the hosts that can attach its volume.
///
/// The scheduler does this too, but its topology spread calculation counts hosts that the volume
/// can never reach, and may then find no host at all (kubernetes#116629).
pub fn pin_to_volume(pod: &mut Pod, volume: &str, affinity: Option<NodeSelector>) {
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(names::ANNOTATION_VOLUME.to_owned(), volume.to_owned());
    let Some(affinity) = affinity else { return };
    let spec = pod.spec.get_or_insert_default();
    spec.affinity = Some(Affinity {
        node_affinity: Some(NodeAffinity {
            required_during_scheduling_ignored_during_execution: Some(affinity),
            ..NodeAffinity::default()
        }),
        ..Affinity::default()
    });
}

/// Hashes the spec fields that affect pods.
///
/// The hash covers what the user set, not the finished pod, and omits fields left at their default.
/// Changing a default or adding a field therefore restarts no pod unless [`LAYOUT_VERSION`] is
/// raised.
#[must_use]
pub fn built_from(cluster: &ValidatedCluster) -> String {
    let mut parts = cluster.interface_options.hashed.clone();
    parts.insert("image", json!(cluster.image));
    let mut set = |name, value: Value| {
        let empty = match &value {
            Value::Null => true,
            Value::Array(all) => all.is_empty(),
            Value::Object(all) => all.is_empty(),
            _ => false,
        };
        if !empty {
            parts.insert(name, value);
        }
    };
    set(
        "interface",
        unless_default(&cluster.interface, &Interface::default()),
    );
    set("reads", unless_default(&cluster.reads, &Reads::default()));
    set(
        "clientTls",
        unless_default(&cluster.client_tls, &Client::default()),
    );
    set(
        "spreadHosts",
        unless_default(&cluster.spread.hosts, &Spread::default().hosts),
    );
    set(
        "spreadZones",
        unless_default(&cluster.spread.zones, &Spread::default().zones),
    );
    set(
        "neverPromoted",
        unless_default(&cluster.never_promoted, &false),
    );
    set("siteSecret", json!(site_secret(cluster)));
    set("pullPolicy", json!(cluster.image_pull_policy));
    set("pullSecrets", json!(cluster.image_pull_secrets));
    set(
        "requests",
        normalized_quantities(cluster.resources.requests.as_ref()),
    );
    set(
        "limits",
        normalized_quantities(cluster.resources.limits.as_ref()),
    );
    set("nodeSelector", json!(cluster.node_selector));
    set("tolerations", json!(cluster.tolerations));
    set("priorityClass", json!(cluster.priority_class_name));
    set("labels", json!(cluster.pod_labels));
    set("annotations", json!(cluster.pod_annotations));
    format!("{LAYOUT_VERSION}-{}", hash(&parts))
}

fn unless_default<T: PartialEq + serde::Serialize>(value: &T, default: &T) -> Value {
    if value == default {
        Value::Null
    } else {
        json!(value)
    }
}

/// Normalizes quantities to numbers, so that `1Gi` and `1024Mi` hash the same.
fn normalized_quantities(map: Option<&BTreeMap<String, Quantity>>) -> Value {
    let amount = |quantity: &Quantity| match thousandths(quantity) {
        Some(number) => number.to_string(),
        None => quantity.0.clone(),
    };
    let each = map.into_iter().flatten();
    json!(
        each.map(|(name, quantity)| (name, amount(quantity)))
            .collect::<BTreeMap<_, _>>()
    )
}

fn hash(parts: &BTreeMap<&str, Value>) -> String {
    let text = serde_json::to_vec(parts).expect("strings and numbers always serialize");
    Sha256::digest(text)
        .iter()
        .take(HASH_BYTES)
        .fold(String::new(), |mut hex, byte| {
            use std::fmt::Write as _;
            write!(hex, "{byte:02x}").expect("writing to a string cannot fail");
            hex
        })
}

fn spec(cluster: &ValidatedCluster, name: &str) -> PodSpec {
    // The view may still need a node of a removed group, whose volume is not where the cluster's
    // own pods run.
    let is_in_removed_group = cluster.group.is_none() && member_of(&cluster.name, name).is_some();
    let has_selector = !cluster.node_selector.is_empty() && !is_in_removed_group;
    PodSpec {
        // Nodes never talk to the Kubernetes API (V9).
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        containers: vec![container(cluster, name)],
        image_pull_secrets: (!cluster.image_pull_secrets.is_empty()).then(|| {
            let reference = |name: &String| LocalObjectReference { name: name.clone() };
            cluster.image_pull_secrets.iter().map(reference).collect()
        }),
        node_selector: has_selector.then(|| cluster.node_selector.clone()),
        priority_class_name: cluster.priority_class_name.clone(),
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

fn container(cluster: &ValidatedCluster, name: &str) -> Container {
    let port = |(name, port): (&str, u16)| ContainerPort {
        name: Some(name.to_owned()),
        container_port: port.into(),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
    Container {
        name: CONTAINER.to_owned(),
        image: Some(cluster.image.clone()),
        image_pull_policy: cluster.image_pull_policy.map(pull_policy),
        args: Some(arguments(cluster, name)),
        ports: Some(ports(cluster).map(port).collect()),
        startup_probe: Some(probe(
            "/livez",
            limits::STARTUP_PERIOD_SECONDS,
            limits::STARTUP_FAILURES_MAX,
        )),
        liveness_probe: Some(probe(
            "/livez",
            limits::LIVENESS_PERIOD_SECONDS,
            limits::LIVENESS_FAILURES_MAX,
        )),
        readiness_probe: Some(probe(
            "/readyz",
            limits::READINESS_PERIOD_SECONDS,
            limits::READINESS_FAILURES_MAX,
        )),
        resources: Some(cluster.resources.clone()),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities {
                drop: Some(vec!["ALL".to_owned()]),
                add: None,
            }),
            ..SecurityContext::default()
        }),
        // After a failed assertion or fsync, the cause is in the last log lines.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        volume_mounts: Some(mounts(cluster)),
        ..Container::default()
    }
}

/// The name and number of each port of a node. The flag `--NAME-listen` opens it.
fn ports(cluster: &ValidatedCluster) -> impl Iterator<Item = (&'static str, u16)> {
    let profile = cluster.profile();
    let ports = [
        ("client", Some(profile.read_write_port)),
        ("read-only", profile.read_only_port),
        ("peer", Some(limits::PORT_PEER)),
        ("control", Some(limits::PORT_CONTROL)),
        (PORT_NAME_PROBE, Some(limits::PORT_PROBE)),
    ];
    ports
        .into_iter()
        .filter_map(|(name, port)| Some((name, port?)))
}

/// The node's flags. The memory limit is not among them: the node reads it from its cgroup.
fn arguments(cluster: &ValidatedCluster, name: &str) -> Vec<String> {
    let client_tls = match cluster.client_tls {
        Client::Mutual => "mutual",
        Client::ServerOnly => "server-only",
        Client::Disabled => "disabled",
    };
    let mut arguments = vec![
        format!("--name={name}"),
        format!("--cluster-id={}", cluster.id),
        // Comes before the interface's own flags, so that an older image names it in its error.
        format!("--interface={}", cluster.profile().name),
        format!("--data-dir={}", limits::DATA_DIR),
    ];
    arguments.extend(ports(cluster).map(|(name, port)| format!("--{name}-listen=0.0.0.0:{port}")));
    arguments.push(format!("--tls-dir={}", limits::TLS_DIR));
    arguments.push(format!("--client-tls={client_tls}"));
    arguments.extend_from_slice(&cluster.interface_options.flags);
    arguments.push("--log-format=json".to_owned());
    // Omit the default value: older images do not know this flag.
    if cluster.reads == Reads::Confirmed {
        arguments.push("--reads=confirmed".to_owned());
    }
    if cluster.never_promoted {
        arguments.push("--never-promote".to_owned());
    }
    if site_secret(cluster).is_some() {
        arguments.push(format!("--site-dir={}", limits::SITE_DIR));
    }
    arguments.extend_from_slice(&cluster.interface_options.optional_flags);
    arguments
}

/// Builds an HTTP probe. Probes check only the node itself and never depend on another machine.
fn probe(path: &str, period_seconds: i32, failures_max: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String(PORT_NAME_PROBE.to_owned()),
            scheme: Some("HTTP".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_seconds),
        failure_threshold: Some(failures_max),
        timeout_seconds: Some(limits::PROBE_TIMEOUT_SECONDS),
        ..Probe::default()
    }
}

fn pull_policy(policy: ImagePullPolicy) -> String {
    match policy {
        ImagePullPolicy::Always => "Always",
        ImagePullPolicy::IfNotPresent => "IfNotPresent",
        ImagePullPolicy::Never => "Never",
    }
    .to_owned()
}

fn tolerations(cluster: &ValidatedCluster) -> Vec<Toleration> {
    let mut tolerations = cluster.tolerations.clone();
    tolerations.extend(HOST_TAINTS.map(|taint| Toleration {
        key: Some(taint.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    }));
    tolerations
}

fn spread(cluster: &ValidatedCluster) -> Vec<TopologySpreadConstraint> {
    let constraint = |key: &str, policy: SpreadPolicy| TopologySpreadConstraint {
        max_skew: 1,
        topology_key: key.to_owned(),
        when_unsatisfiable: match policy {
            SpreadPolicy::Required => "DoNotSchedule",
            SpreadPolicy::Preferred => "ScheduleAnyway",
        }
        .to_owned(),
        label_selector: Some(meta::selector(cluster)),
        // Ignore lost and cordoned hosts. Counting them would leave replacement pods unschedulable.
        node_taints_policy: Some("Honor".to_owned()),
        node_affinity_policy: Some("Honor".to_owned()),
        ..TopologySpreadConstraint::default()
    };
    vec![
        constraint("kubernetes.io/hostname", cluster.spread.hosts),
        constraint("topology.kubernetes.io/zone", cluster.spread.zones),
    ]
}

/// The Secret with which the node connects to another site. A home site needs it too, to announce
/// a forced promotion. Replica groups stay within their site.
fn site_secret(cluster: &ValidatedCluster) -> Option<&String> {
    let replica_of = cluster.sites.replica_of.as_ref()?;
    cluster.group.is_none().then_some(&replica_of.secret_name)
}

fn mounts(cluster: &ValidatedCluster) -> Vec<VolumeMount> {
    let mount = |name: &str, path: &str, read_only: bool| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    };
    let mut mounts = vec![
        mount(VOLUME_DATA, limits::DATA_DIR, false),
        mount(VOLUME_TLS, limits::TLS_DIR, true),
    ];
    mounts.extend(site_secret(cluster).map(|_| mount(VOLUME_SITE, limits::SITE_DIR, true)));
    mounts
}

fn volumes(cluster: &ValidatedCluster, name: &str) -> Vec<Volume> {
    let mut volumes = vec![
        Volume {
            name: VOLUME_DATA.to_owned(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: name.to_owned(),
                read_only: None,
            }),
            ..Volume::default()
        },
        Volume {
            name: VOLUME_TLS.to_owned(),
            secret: Some(SecretVolumeSource {
                secret_name: Some(secret::node_name(name)),
                default_mode: Some(limits::TLS_FILE_MODE),
                ..SecretVolumeSource::default()
            }),
            ..Volume::default()
        },
    ];
    volumes.extend(site_secret(cluster).map(|secret| Volume {
        name: VOLUME_SITE.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.clone()),
            default_mode: Some(limits::TLS_FILE_MODE),
            // Without the Secret, the node must still start and serve what it has.
            optional: Some(true),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }));
    volumes
}
