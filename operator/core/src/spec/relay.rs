//! Validates `spec.relay`.

use std::collections::BTreeMap;

use k8s_openapi::DeepMerge as _;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use serde_json::{Value, json};
use standby_api::{Client, RelayFallback, RelayMode, Resources, StandbyClusterSpec};

use super::embedded::{self, members};
use super::groups;
use super::invalid::{Invalid, check_memory_limit};
use super::metadata::check_reserved;
use super::requirements::{requests_above_limits, requirements};

/// The name of the relay's container.
pub const CONTAINER: &str = "relay";

const RESOURCES: &str = "spec.relay.resources";
const ROOT: &str = "spec.relay.podTemplate";
const SPEC: &str = "spec.relay.podTemplate.spec";
const LABELS: &str = "spec.relay.podTemplate.metadata.labels";
const ANNOTATIONS: &str = "spec.relay.podTemplate.metadata.annotations";

/// The pod fields that the operator owns.
const OWNED_POD_FIELDS: [&str; 6] = [
    "activeDeadlineSeconds",
    // A Service's variables could be taken for the relay's settings.
    "enableServiceLinks",
    "ephemeralContainers",
    // No `NetworkPolicy` applies to the host's network.
    "hostNetwork",
    "nodeName",
    "restartPolicy",
];
/// What an overlay may set in the container. A host port would keep a new pod from starting beside
/// the old one.
const OPEN_CONTAINER_FIELDS: [&str; 6] = [
    "name",
    "env",
    "image",
    "imagePullPolicy",
    "resources",
    "securityContext",
];

/// Where the Service `NAME-relay` leads a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Routing {
    /// To the relay on its host, or nowhere.
    #[default]
    Local,
    /// To the relay on its host, or else to a node.
    LocalOrDirect,
    /// To the relay on its host, or else to the primary or any relay.
    PreferSameNode,
    /// To the primary. Clients with a sidecar do not use the Service.
    Primary,
}

impl Routing {
    /// Whether the operator runs a relay on every host.
    #[must_use]
    pub fn has_host_relays(self) -> bool {
        self != Self::Primary
    }
}

/// How clients reach a relay, and the user's overlay for its pods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Relay {
    /// What `mode` and `fallback` amount to.
    pub routing: Routing,
    /// Whether the Service has a port for each of three nodes.
    pub has_member_ports: bool,
    /// Additional pod labels.
    pub labels: BTreeMap<String, String>,
    /// Additional pod annotations.
    pub annotations: BTreeMap<String, String>,
    /// What to merge into the pod spec, including `spec.relay.resources`.
    pub overlay: PodSpec,
}

/// The result is boxed because most clusters have no relay, and a pod spec is large.
pub(super) fn validate(
    given: &standby_api::Relay,
    spec: &StandbyClusterSpec,
    errors: &mut Vec<Invalid>,
) -> Box<Relay> {
    let mut relay = Box::<Relay>::default();
    relay.routing = match (given.mode, given.fallback) {
        (Some(RelayMode::Sidecar), _) => Routing::Primary,
        (_, Some(RelayFallback::PreferSameNode)) => Routing::PreferSameNode,
        (_, Some(RelayFallback::Disabled)) => Routing::Local,
        _ => Routing::LocalOrDirect,
    };
    if relay.routing == Routing::Primary && spec.tls.client == Client::Disabled {
        let problem = "cannot be Sidecar with spec.tls.client: Disabled, because an injected sidecar \
                       does not know the cluster's ID, and could lead clients to another cluster";
        errors.push(Invalid::field("spec.relay.mode", problem));
    }
    relay.has_member_ports = given.member_ports == Some(true);
    if relay.has_member_ports {
        errors.extend(check_member_ports(spec));
    }
    let template = given.pod_template.as_ref();
    let template = template.and_then(|template| embedded::within_limits(ROOT, template, errors));
    for (name, value) in template.into_iter().flat_map(members) {
        match name {
            "metadata" => parse_metadata(value, &mut relay, errors),
            "spec" => relay.overlay = parse_spec(value, errors),
            _ => errors.push(Invalid::field(
                format!("{ROOT}.{name}"),
                "is not a known field",
            )),
        }
    }
    if let Some(resources) = &given.resources {
        add_resources(resources, &mut relay.overlay, errors);
    }
    relay
}

/// Gives the overlay's container each amount that it does not set itself.
fn add_resources(given: &Resources, overlay: &mut PodSpec, errors: &mut Vec<Invalid>) {
    // An empty block keeps the default requests, as it does for the nodes.
    if *given == Resources::default() {
        return;
    }
    check_memory_limit(errors, RESOURCES, Some(&given.limits));
    if overlay.containers.is_empty() {
        overlay.containers.push(Container {
            name: CONTAINER.to_owned(),
            ..Container::default()
        });
    }
    let container = &mut overlay.containers[0];
    let mut merged = requirements(given.clone());
    let mut origin = String::new();
    if let Some(of_template) = container.resources.take() {
        merged.merge_from(of_template);
        origin = format!(", after merging {ROOT}");
    }
    for (name, request, limit) in requests_above_limits(&merged) {
        errors.push(Invalid::field(
            format!("{RESOURCES}.requests.{name}"),
            format!("({request}) must be at most limits.{name} ({limit}){origin}"),
        ));
    }
    container.resources = Some(merged);
}

fn check_member_ports(spec: &StandbyClusterSpec) -> Option<Invalid> {
    let problem = if spec.interface.profile().forwarding_port.is_none() {
        "needs spec.interface: Etcd"
    } else if groups::candidates(spec) < 3 {
        "needs at least 3 nodes that can become primary"
    } else {
        return None;
    };
    Some(Invalid::field("spec.relay.memberPorts", problem))
}

fn parse_metadata(given: &Value, relay: &mut Relay, errors: &mut Vec<Invalid>) {
    let root = format!("{ROOT}.metadata");
    if !given.is_object() {
        errors.push(Invalid::field(&root, "must be an object"));
    }
    for (name, value) in members(given) {
        let (field, map) = match name {
            "labels" => (LABELS, &mut relay.labels),
            "annotations" => (ANNOTATIONS, &mut relay.annotations),
            _ => {
                let problem = "cannot be set; only labels and annotations can";
                errors.push(Invalid::field(format!("{root}.{name}"), problem));
                continue;
            }
        };
        *map = embedded::parse(field, value, errors).unwrap_or_default();
        check_reserved(errors, field, map);
    }
}

fn parse_spec(given: &Value, errors: &mut Vec<Invalid>) -> PodSpec {
    let owned = OWNED_POD_FIELDS
        .iter()
        .filter(|name| !given[name].is_null());
    errors.extend(owned.map(|name| set_by_operator(SPEC, name)));
    let overlay = embedded::parse_pod_spec(SPEC, given, errors);
    for container in &overlay.containers {
        check_container(container, errors);
    }
    overlay
}

fn check_container(container: &Container, errors: &mut Vec<Invalid>) {
    let field = format!("{SPEC}.containers[{}]", container.name);
    if container.name != CONTAINER {
        let problem = format!("cannot be added; the only container is named {CONTAINER}");
        return errors.push(Invalid::field(field, problem));
    }
    let limits = container
        .resources
        .as_ref()
        .and_then(|resources| resources.limits.as_ref());
    check_memory_limit(errors, &format!("{field}.resources"), limits);
    for (name, _) in members(&json!(container)) {
        if !OPEN_CONTAINER_FIELDS.contains(&name) {
            errors.push(set_by_operator(&field, name));
        }
    }
}

fn set_by_operator(parent: &str, name: &str) -> Invalid {
    Invalid::field(format!("{parent}.{name}"), "is set by the operator")
}
