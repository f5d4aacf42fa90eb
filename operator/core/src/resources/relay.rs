//! The per-host relay: a `DaemonSet` behind a Service that routes within each host.

mod container;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use k8s_openapi::DeepMerge;
use k8s_openapi::api::apps::v1::{
    DaemonSet, DaemonSetSpec, DaemonSetUpdateStrategy, RollingUpdateDaemonSet,
};
use k8s_openapi::api::core::v1::{
    Affinity, ConfigMap, ConfigMapVolumeSource, NodeAffinity, NodeSelector,
    NodeSelectorRequirement, NodeSelectorTerm, PodSecurityContext, PodSpec, PodTemplateSpec,
    ResourceRequirements, Service, ServicePort, Toleration, Volume,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use standby_api::{ServiceTemplate, addresses, names};

use self::container::container;
use super::{limits, meta, network_policy, pod, service};
use crate::spec::last_healthy::Revision;
use crate::spec::relay::{Relay, Routing};
use crate::spec::validate::ValidatedCluster;

/// The volume with the nodes' addresses, and its only file.
const NODES_VOLUME: &str = "standby-nodes";
const NODES_FILE: &str = "nodes";
/// The label of EKS's Fargate nodes. A `DaemonSet`'s pod for one stays pending.
const FARGATE: (&str, &str) = ("eks.amazonaws.com/compute-type", "fargate");

/// The relay's settings, if the spec asks for one on every host.
#[must_use]
pub fn on_hosts(cluster: &ValidatedCluster) -> Option<&Relay> {
    let relay = cluster.relay.as_deref();
    relay.filter(|relay| relay.routing.has_host_relays())
}

/// Builds the Service `NAME-relay`, if the spec has a relay. A client reaches the relay on its own
/// host, which cannot go silent without it.
#[must_use]
pub fn service(cluster: &ValidatedCluster) -> Option<Service> {
    let routing = cluster.relay.as_ref()?.routing;
    let name = addresses::relay_name(&cluster.name);
    let port = cluster.profile().read_write_port;
    let mut built = service::from_template(cluster, name, ServiceTemplate::default(), port, port);
    built.metadata.labels = Some(labels(cluster));
    let spec = built.spec.get_or_insert_default();
    // The selector stays even if no relay runs. Without one, Kubernetes would leave its last
    // endpoints behind.
    spec.selector = Some(meta::relay_selector_labels(&cluster.name));
    for (name, port) in service::further_relay_ports(cluster) {
        spec.ports.get_or_insert_default().push(ServicePort {
            app_protocol: service::app_protocol(cluster),
            ..service::tcp_port(name, port, port)
        });
    }
    let (policy, distribution) = match routing {
        Routing::Local | Routing::LocalOrDirect => ("Local", None),
        Routing::PreferSameNode => ("Cluster", Some("PreferSameNode")),
        Routing::Primary => ("Cluster", None),
    };
    spec.internal_traffic_policy = Some(policy.to_owned());
    spec.traffic_distribution = distribution.map(str::to_owned);
    Some(built)
}

/// The name of the relay's objects that no client names. The dot keeps them apart from those of a
/// group named `relay`, and of another cluster.
#[must_use]
pub fn private_name(cluster: &str) -> String {
    format!("{cluster}.relay")
}

/// Builds the `ConfigMap` in which a starting relay finds the nodes while DNS is down. It has the
/// addresses in `slices`, which are those of `NAME-nodes`.
#[must_use]
pub fn node_addresses(cluster: &ValidatedCluster, slices: &[EndpointSlice]) -> Option<ConfigMap> {
    on_hosts(cluster)?;
    let port = cluster.profile().read_write_port;
    let endpoints = slices.iter().flat_map(super::endpoint_slice::listed);
    let lines: Vec<String> = endpoints
        .filter_map(|endpoint| endpoint.addresses.first()?.parse().ok())
        .map(|ip| format!("{}:{}\n", SocketAddr::new(ip, port), limits::PORT_PROBE))
        .collect();
    Some(ConfigMap {
        metadata: meta::owned(cluster, private_name(&cluster.name), labels(cluster)),
        data: Some([(NODES_FILE.to_owned(), lines.concat())].into()),
        ..ConfigMap::default()
    })
}

/// Builds the policy of the relay's pods, unless there are none or the spec disables policies.
#[must_use]
pub fn policy(cluster: &ValidatedCluster) -> Option<NetworkPolicy> {
    on_hosts(cluster)?;
    Some(NetworkPolicy {
        spec: Some(network_policy::relay_spec(cluster)?),
        metadata: meta::owned(cluster, private_name(&cluster.name), labels(cluster)),
    })
}

/// Builds the `DaemonSet`, if the spec has a relay on every host and is not hibernated.
#[must_use]
pub fn daemon_set(cluster: &ValidatedCluster) -> Option<DaemonSet> {
    let relay = on_hosts(cluster).filter(|_| !cluster.hibernated)?;
    let name = addresses::relay_name(&cluster.name);
    Some(DaemonSet {
        metadata: meta::owned(cluster, name, labels(cluster)),
        spec: DaemonSetSpec {
            selector: network_policy::matching(meta::relay_selector_labels(&cluster.name)),
            min_ready_seconds: None,
            revision_history_limit: Some(1),
            // A host without a relay may drop its clients' packets, so the new pod starts first.
            update_strategy: Some(DaemonSetUpdateStrategy {
                type_: Some("RollingUpdate".to_owned()),
                rolling_update: Some(RollingUpdateDaemonSet {
                    max_surge: Some(IntOrString::String(limits::RELAY_SURGE.to_owned())),
                    max_unavailable: Some(IntOrString::Int(0)),
                }),
            }),
            template: PodTemplateSpec {
                metadata: Some(pod_metadata(cluster, relay)),
                spec: Some(pod_spec(cluster.at(Revision::LastHealthy), relay)),
            },
        },
        status: None,
    })
}

/// Replaces the relays' default toleration of every taint with the nodes' tolerations that name a
/// key. Some policies, such as that of AKS Automatic, refuse the default. Returns `None` if the user
/// has chosen the relays' tolerations.
#[must_use]
pub fn with_named_tolerations(
    cluster: &ValidatedCluster,
    mut daemon_set: DaemonSet,
) -> Option<DaemonSet> {
    if cluster.relay.as_ref()?.overlay.tolerations.is_some() {
        return None;
    }
    let healthy = &cluster.at(Revision::LastHealthy).pod;
    let mut named = healthy.placement.tolerations.clone();
    named.retain(|toleration| toleration.key.as_ref().is_some_and(|key| !key.is_empty()));
    let pod = daemon_set.spec.template.spec.as_mut()?;
    pod.tolerations = Some(named);
    Some(daemon_set)
}

fn labels(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    let mut labels = meta::labels(cluster);
    let component = names::COMPONENT_RELAY.to_owned();
    labels.insert(meta::LABEL_COMPONENT.to_owned(), component);
    labels
}

/// `spec.podMetadata` is not inherited, because a policy of the user's may admit its labels. The
/// operator's version is left out, so that an upgrade alone replaces no pod.
fn pod_metadata(cluster: &ValidatedCluster, relay: &Relay) -> ObjectMeta {
    let mut labels = pod::without_mesh(&relay.labels, &relay.annotations, &pod::MESH_LABELS);
    labels.extend(relay.labels.clone());
    labels.extend(meta::relay_selector_labels(&cluster.name));
    labels.insert("app.kubernetes.io/name".into(), names::APP_NAME.into());
    labels.insert(meta::LABEL_RELEASE.to_owned(), cluster.name.clone());
    let mut annotations =
        pod::without_mesh(&relay.labels, &relay.annotations, &pod::MESH_ANNOTATIONS);
    annotations.extend(relay.annotations.clone());
    let mut metadata = ObjectMeta {
        labels: Some(labels),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    };
    super::inherited::add(cluster, &mut metadata);
    metadata
}

/// Takes the image and the restrictions from a node's pod. The relay runs on every host, because a
/// client may.
fn pod_spec(cluster: &ValidatedCluster, relay: &Relay) -> PodSpec {
    let node = pod::pod(cluster, &meta::pod_name(&cluster.name, 1));
    let node = node.spec.unwrap_or_default();
    let mut containers = node.containers.into_iter();
    let of_node = containers.find(|container| container.name == pod::CONTAINER);
    let linux = [("kubernetes.io/os".to_owned(), "linux".to_owned())];
    let mut spec = PodSpec {
        containers: vec![container(cluster, relay, of_node.unwrap_or_default())],
        affinity: Some(avoid_fargate()),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        image_pull_secrets: node.image_pull_secrets,
        node_selector: Some(linux.into()),
        // The image names its user. OpenShift admits a fixed one only in the operator's own pods.
        security_context: node.security_context.map(|context| PodSecurityContext {
            run_as_non_root: context.run_as_non_root,
            seccomp_profile: context.seccomp_profile,
            ..PodSecurityContext::default()
        }),
        termination_grace_period_seconds: relay.has_member_ports.then(|| {
            limits::RELAY_MEMBER_GRACE_SECONDS + cluster.service_delay.as_secs().cast_signed()
        }),
        tolerations: Some(vec![Toleration {
            operator: Some("Exists".to_owned()),
            ..Toleration::default()
        }]),
        volumes: Some(vec![Volume {
            name: NODES_VOLUME.to_owned(),
            config_map: Some(ConfigMapVolumeSource {
                name: private_name(&cluster.name),
                // A quota or a hand-written role may keep the operator from creating it.
                optional: Some(true),
                ..ConfigMapVolumeSource::default()
            }),
            ..Volume::default()
        }]),
        ..PodSpec::default()
    };
    spec.merge_from(relay.overlay.clone());
    pod::select_architecture(cluster, &mut spec);
    // Merged with the user's resources, a default request could exceed a limit.
    let resources = &mut spec.containers[0].resources;
    resources.get_or_insert_with(|| requesting(limits::RELAY_REQUESTS));
    spec
}

fn requesting(amounts: [(&str, &str); 2]) -> ResourceRequirements {
    let requests = amounts.map(|(name, amount)| (name.into(), Quantity(amount.into())));
    ResourceRequirements {
        requests: Some(requests.into()),
        ..ResourceRequirements::default()
    }
}

fn avoid_fargate() -> Affinity {
    let (key, value) = FARGATE;
    let term = NodeSelectorTerm {
        match_expressions: Some(vec![NodeSelectorRequirement {
            key: key.to_owned(),
            operator: "NotIn".to_owned(),
            values: Some(vec![value.to_owned()]),
        }]),
        match_fields: None,
    };
    Affinity {
        node_affinity: Some(NodeAffinity {
            required_during_scheduling_ignored_during_execution: Some(NodeSelector {
                node_selector_terms: vec![term],
            }),
            ..NodeAffinity::default()
        }),
        ..Affinity::default()
    }
}
