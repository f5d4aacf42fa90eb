//! The node's container: its flags, ports, probes and resources.

use k8s_openapi::api::core::v1::{
    Capabilities, Container, ContainerPort, ContainerResizePolicy, EnvVar, HTTPGetAction, Probe,
    ResourceRequirements, SecurityContext,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use standby_api::{Client, ImagePullPolicy, Reads};

use super::volumes::{mounts, site_secret};
use crate::resources::limits;
use crate::resources::secret_keys::{KEY_CA, KEY_CERTIFICATE, KEY_PRIVATE};
use crate::spec::pod_template::CONTAINER;
use crate::spec::requirements::requirements;
use crate::spec::validate::ValidatedCluster;

pub(crate) const PORT_NAME_PROBE: &str = "probe";

pub(super) fn container(cluster: &ValidatedCluster, name: &str) -> Container {
    Container {
        name: CONTAINER.to_owned(),
        image: Some(cluster.pod.image.clone()),
        image_pull_policy: cluster.pod.image_pull_policy.map(pull_policy),
        args: Some(arguments(cluster, name)),
        env: service_delay(cluster).map(|variable| vec![variable]),
        ports: Some(ports(cluster).map(tcp_port).collect()),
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
        resources: Some(resources(cluster)),
        // A node reads its memory limit only at its start, and would outgrow one that is lowered in
        // place.
        resize_policy: Some(vec![ContainerResizePolicy {
            resource_name: "memory".to_owned(),
            restart_policy: "RestartContainer".to_owned(),
        }]),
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
        volume_mounts: Some(mounts(cluster, name)),
        ..Container::default()
    }
}

fn service_delay(cluster: &ValidatedCluster) -> Option<EnvVar> {
    let delay = cluster.service_delay;
    (!delay.is_zero()).then(|| variable("STANDBY_SERVICE_DELAY_MS", delay.as_millis().to_string()))
}

pub(crate) fn variable(name: &str, value: String) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    }
}

pub(crate) fn tcp_port((name, port): (&str, u16)) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: port.into(),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    }
}

fn resources(cluster: &ValidatedCluster) -> ResourceRequirements {
    let mut resources = requirements(cluster.pod.resources.clone());
    if resources == ResourceRequirements::default() && !cluster.default_requests.is_empty() {
        resources.requests = Some(cluster.default_requests.clone());
    }
    resources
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
    let client_tls = match cluster.pod.tls.client {
        Client::Mutual => "mutual",
        Client::ServerOnly => "server-only",
        Client::Disabled => "disabled",
    };
    let reads = match cluster.pod.reads {
        Reads::Leased => "leased",
        Reads::Confirmed => "confirmed",
    };
    let mut arguments = vec![
        format!("--name={name}"),
        format!("--cluster-id={}", cluster.id),
        format!("--interface={}", cluster.profile().name),
        format!("--data-dir={}", limits::DATA_DIR),
    ];
    arguments.extend(ports(cluster).map(|(name, port)| format!("--{name}-listen=0.0.0.0:{port}")));
    arguments.push(format!("--tls-dir={}", limits::TLS_DIR));
    arguments.push(format!("--client-tls={client_tls}"));
    arguments.extend_from_slice(&cluster.pod.interface_options.flags);
    arguments.push("--log-format=json".to_owned());
    // Always given, so that the image's default does not matter.
    arguments.push(format!("--reads={reads}"));
    if cluster.never_promoted {
        arguments.push("--never-promote".to_owned());
    }
    if site_secret(cluster).is_some() {
        arguments.push(format!("--site-dir={}", limits::SITE_DIR));
    }
    if cluster.pod.tls.server_secret.is_some() {
        let directory = limits::SERVER_TLS_DIR;
        arguments.push(format!("--cert-file={directory}/{KEY_CERTIFICATE}"));
        arguments.push(format!("--key-file={directory}/{KEY_PRIVATE}"));
    }
    if cluster.pod.tls.client_ca_secret.is_some() {
        let directory = limits::CLIENT_CA_DIR;
        arguments.push(format!("--trusted-ca-file={directory}/{KEY_CA}"));
    }
    if cluster.pod.interface_options.root_password.is_some() {
        let directory = limits::AUTH_DIR;
        let file = limits::ROOT_PASSWORD_FILE;
        arguments.push(format!("--root-password-file={directory}/{file}"));
    }
    arguments.extend_from_slice(&cluster.pod.interface_options.optional_flags);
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
