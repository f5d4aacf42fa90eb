//! The per-host relay: a `DaemonSet` behind a Service that routes only within each host.

use std::collections::BTreeMap;

use k8s_openapi::DeepMerge;
use k8s_openapi::api::apps::v1::{
    DaemonSet, DaemonSetSpec, DaemonSetUpdateStrategy, RollingUpdateDaemonSet,
};
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, EnvVar, Lifecycle, LifecycleHandler, PodSecurityContext, PodSpec,
    PodTemplateSpec, ResourceRequirements, Service, ServicePort, SleepAction, Toleration,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use standby_api::{ServiceTemplate, addresses, names};

use super::{limits, meta, network_policy, pod, service};
use crate::spec::last_healthy::Revision;
use crate::spec::relay::{CONTAINER, Relay};
use crate::spec::validate::ValidatedCluster;

const PORT_NAME_READ_ONLY: &str = "read-only";

/// Builds the Service `NAME-relay`, if the spec has a relay. A client reaches only the relay on its
/// own host, which cannot go silent without it.
#[must_use]
pub fn service(cluster: &ValidatedCluster) -> Option<Service> {
    cluster.relay.as_ref()?;
    let name = addresses::relay_name(&cluster.name);
    let port = cluster.profile().read_write_port;
    let mut built = service::from_template(cluster, name, ServiceTemplate::default(), port, port);
    built.metadata.labels = Some(labels(cluster));
    let spec = built.spec.get_or_insert_default();
    spec.selector = Some(meta::relay_selector_labels(&cluster.name));
    if let Some(port) = cluster.profile().read_only_port {
        spec.ports.get_or_insert_default().push(ServicePort {
            name: Some(PORT_NAME_READ_ONLY.to_owned()),
            port: port.into(),
            target_port: Some(IntOrString::Int(port.into())),
            protocol: Some("TCP".to_owned()),
            ..ServicePort::default()
        });
    }
    spec.internal_traffic_policy = Some("Local".to_owned());
    Some(built)
}

/// The name of the `NetworkPolicy`. The dot keeps it apart from that of a group named `relay`.
#[must_use]
pub fn policy_name(cluster: &str) -> String {
    format!("{cluster}.relay")
}

/// Builds the policy of the relay's pods, unless the spec disables policies.
#[must_use]
pub fn policy(cluster: &ValidatedCluster) -> Option<NetworkPolicy> {
    Some(NetworkPolicy {
        spec: Some(network_policy::relay_spec(cluster)?),
        metadata: meta::owned(cluster, policy_name(&cluster.name), labels(cluster)),
    })
}

/// Builds the `DaemonSet`, if the spec has a relay and is not hibernated.
#[must_use]
pub fn daemon_set(cluster: &ValidatedCluster) -> Option<DaemonSet> {
    let relay = cluster.relay.as_ref().filter(|_| !cluster.hibernated)?;
    let name = addresses::relay_name(&cluster.name);
    Some(DaemonSet {
        metadata: meta::owned(cluster, name, labels(cluster)),
        spec: Some(DaemonSetSpec {
            selector: network_policy::matching(meta::relay_selector_labels(&cluster.name)),
            min_ready_seconds: None,
            revision_history_limit: Some(1),
            // A host without a relay drops its clients' packets, so the new pod starts first.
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
        }),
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
    let mut named = cluster.at(Revision::LastHealthy).tolerations.clone();
    named.retain(|toleration| toleration.key.as_ref().is_some_and(|key| !key.is_empty()));
    let pod = daemon_set.spec.as_mut()?.template.spec.as_mut()?;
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
    ObjectMeta {
        labels: Some(labels),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    }
}

/// Takes the image and the restrictions from a node's pod. The relay runs on every host, because a
/// client may.
fn pod_spec(cluster: &ValidatedCluster, relay: &Relay) -> PodSpec {
    let node = pod::pod(cluster, &meta::pod_name(&cluster.name, 1), None);
    let node = node.spec.unwrap_or_default();
    let mut containers = node.containers.into_iter();
    let of_node = containers.find(|container| container.name == pod::CONTAINER);
    let linux = [("kubernetes.io/os".to_owned(), "linux".to_owned())];
    let mut spec = PodSpec {
        containers: vec![container(cluster, of_node.unwrap_or_default())],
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
        tolerations: Some(vec![Toleration {
            operator: Some("Exists".to_owned()),
            ..Toleration::default()
        }]),
        ..PodSpec::default()
    };
    spec.merge_from(relay.overlay.clone());
    pod::select_architecture(cluster, &mut spec);
    // Merged with the user's resources, a default request could exceed a limit.
    spec.containers[0].resources.get_or_insert_with(|| {
        let requests =
            limits::RELAY_REQUESTS.map(|(name, amount)| (name.into(), Quantity(amount.into())));
        ResourceRequirements {
            requests: Some(requests.into()),
            ..ResourceRequirements::default()
        }
    });
    spec
}

fn container(cluster: &ValidatedCluster, of_node: Container) -> Container {
    let client = cluster.profile().read_write_port;
    let probe = limits::PORT_PROBE;
    let nodes = addresses::nodes_service_name(&cluster.name);
    let port = |(name, port): (&str, u16)| ContainerPort {
        name: Some(name.to_owned()),
        container_port: port.into(),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
    let read_only = cluster.profile().read_only_port;
    let mut ports = vec![
        (service::PORT_NAME_CLIENT, client),
        (pod::PORT_NAME_PROBE, probe),
    ];
    ports.extend(read_only.map(|number| (PORT_NAME_READ_ONLY, number)));
    // An older image would refuse a flag, but ignores a variable.
    let read_listen = read_only.map(|number| EnvVar {
        name: "STANDBY_RELAY_READ_LISTEN".to_owned(),
        value: Some(format!("0.0.0.0:{number}")),
        value_from: None,
    });
    let service_delay_seconds = cluster.service_delay.as_secs().cast_signed();
    let mut readiness = of_node.readiness_probe.unwrap_or_default();
    // Older images ignore the query.
    readiness.http_get.get_or_insert_default().path = Some("/readyz?nodes".to_owned());
    Container {
        name: CONTAINER.to_owned(),
        args: Some(vec![
            "relay".to_owned(),
            format!("--listen=0.0.0.0:{client}"),
            format!("--nodes={nodes}.{}.svc:{client}:{probe}", cluster.namespace),
            format!("--cluster-id={}", cluster.id),
            format!("--probe-listen=0.0.0.0:{probe}"),
            "--log-format=json".to_owned(),
        ]),
        env: read_listen.map(|variable| vec![variable]),
        ports: Some(ports.into_iter().map(port).collect()),
        image: of_node.image,
        image_pull_policy: of_node.image_pull_policy,
        lifecycle: Some(Lifecycle {
            pre_stop: Some(LifecycleHandler {
                sleep: Some(SleepAction {
                    seconds: limits::RELAY_PRE_STOP_SECONDS + service_delay_seconds,
                }),
                ..LifecycleHandler::default()
            }),
            ..Lifecycle::default()
        }),
        liveness_probe: of_node.liveness_probe,
        readiness_probe: Some(readiness),
        security_context: of_node.security_context,
        termination_message_policy: of_node.termination_message_policy,
        ..Container::default()
    }
}
