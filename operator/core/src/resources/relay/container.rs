//! The container of a per-host relay.

use k8s_openapi::api::core::v1::{
    Container, EnvVar, Lifecycle, LifecycleHandler, Probe, SleepAction, VolumeMount,
};
use standby_api::addresses;

use super::{NODES_FILE, NODES_VOLUME};
use crate::resources::{limits, pod, service};
use crate::spec::quantity;
use crate::spec::relay::{CONTAINER, Relay};
use crate::spec::validate::ValidatedCluster;

const MAX_CONNECTIONS: &str = "STANDBY_RELAY_MAX_CONNECTIONS";

/// Takes the image, the probes and the restrictions from a node's container.
pub(super) fn container(
    cluster: &ValidatedCluster,
    relay: &Relay,
    of_node: Container,
) -> Container {
    let client = cluster.profile().read_write_port;
    let probe = limits::PORT_PROBE;
    let nodes = addresses::nodes_service_name(&cluster.name);
    let mut ports = vec![
        (service::PORT_NAME_CLIENT, client),
        (pod::PORT_NAME_PROBE, probe),
    ];
    ports.extend(service::further_relay_ports(cluster));
    let service_delay_seconds = cluster.service_delay.as_secs().cast_signed();
    let mut readiness = of_node.readiness_probe.unwrap_or_default();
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
        env: Some(variables(cluster, relay)),
        ports: Some(ports.into_iter().map(pod::tcp_port).collect()),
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
        startup_probe: of_node.startup_probe.map(|probe| Probe {
            failure_threshold: Some(limits::RELAY_STARTUP_FAILURES_MAX),
            ..probe
        }),
        liveness_probe: of_node.liveness_probe.map(|probe| Probe {
            period_seconds: Some(limits::RELAY_LIVENESS_PERIOD_SECONDS),
            failure_threshold: Some(limits::RELAY_LIVENESS_FAILURES_MAX),
            termination_grace_period_seconds: Some(limits::RELAY_LIVENESS_GRACE_SECONDS),
            ..probe
        }),
        readiness_probe: Some(readiness),
        security_context: of_node.security_context,
        termination_message_policy: of_node.termination_message_policy,
        volume_mounts: Some(vec![VolumeMount {
            name: NODES_VOLUME.to_owned(),
            mount_path: limits::RELAY_NODES_DIR.to_owned(),
            read_only: Some(true),
            ..VolumeMount::default()
        }]),
        ..Container::default()
    }
}

/// The settings that are passed as variables, which an image ignores if it does not know them.
fn variables(cluster: &ValidatedCluster, relay: &Relay) -> Vec<EnvVar> {
    let read_only = cluster.profile().read_only_port;
    let nodes_file = format!("{}/{NODES_FILE}", limits::RELAY_NODES_DIR);
    let members = addresses::MEMBER_PORTS.map(|port| format!("0.0.0.0:{port}"));
    let variables = [
        relay
            .has_member_ports
            .then(|| ("STANDBY_RELAY_MEMBER_LISTEN", members.join(","))),
        relay.has_member_ports.then(|| {
            (
                "STANDBY_RELAY_SHUTDOWN_TIMEOUT_MS",
                limits::RELAY_MEMBER_SHUTDOWN_MS.to_string(),
            )
        }),
        read_only.map(|port| ("STANDBY_RELAY_READ_LISTEN", format!("0.0.0.0:{port}"))),
        Some(("STANDBY_RELAY_NODES_FILE", nodes_file)),
    ];
    let limit = connections_max(relay).map(|count| (MAX_CONNECTIONS, count.to_string()));
    let all = variables.into_iter().flatten().chain(limit);
    all.map(|(name, value)| pod::variable(name, value))
        .collect()
}

/// As many connections as fit the relay's memory limit. `None` if the user has set the number.
fn connections_max(relay: &Relay) -> Option<u64> {
    let overlay = relay.overlay.containers.first();
    let mut variables = overlay
        .iter()
        .flat_map(|container| &container.env)
        .flatten();
    if variables.any(|variable| variable.name == MAX_CONNECTIONS) {
        return None;
    }
    let memory = overlay
        .and_then(|container| container.resources.as_ref()?.limits.as_ref()?.get("memory"))
        .and_then(quantity::whole);
    let fitting = memory.map_or(u64::MAX, |bytes| {
        bytes / limits::RELAY_MEMORY_PER_CONNECTION_BYTES
    });
    Some(fitting.clamp(limits::RELAY_CONNECTIONS_MIN, limits::RELAY_CONNECTIONS_MAX))
}
