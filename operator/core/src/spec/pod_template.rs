//! Validates `spec.podTemplate`, the user's overlay for pods.

use std::path::Path;

use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use serde_json::{Value, json};

use super::embedded::{self, members};
use super::invalid::Invalid;
use super::references::{self, Reference};

/// The name of the node's container.
pub const CONTAINER: &str = "node";

/// The path of the overlay in the manifest.
pub const ROOT: &str = "spec.podTemplate";
const SPEC: &str = "spec.podTemplate.spec";

/// The pod fields that the operator owns, with the field to set instead.
const OWNED_POD_FIELDS: [(&str, Option<&str>); 14] = [
    ("affinity", Some("placement.affinity")),
    ("nodeName", Some("placement.nodeSelector")),
    ("nodeSelector", Some("placement.nodeSelector")),
    ("priorityClassName", Some("placement.priorityClassName")),
    ("tolerations", Some("placement.tolerations")),
    (
        "topologySpreadConstraints",
        Some("placement.topologySpreadConstraints"),
    ),
    ("imagePullSecrets", Some("imagePullSecrets")),
    ("resources", Some("resources")),
    ("activeDeadlineSeconds", None),
    // A Service's variables could be taken for the node's settings.
    ("enableServiceLinks", None),
    ("ephemeralContainers", None),
    // Every node has the same ports, and its own address.
    ("hostNetwork", None),
    ("restartPolicy", None),
    ("terminationGracePeriodSeconds", None),
];
/// What an overlay may set in the node's container. `envFrom` is not among them, because its
/// variables cannot be checked.
const OPEN_CONTAINER_FIELDS: [&str; 4] = ["name", "env", "securityContext", "volumeMounts"];
/// The node's settings that an overlay may change. The others have a field in the spec, or
/// determine the node's identity and role.
const OPEN_VARIABLES: [&str; 13] = [
    "STANDBY_ALLOW_NETWORK_FILE_SYSTEM",
    "STANDBY_AUTH_TOKEN",
    "STANDBY_AUTH_TOKEN_TTL",
    "STANDBY_BCRYPT_COST",
    "STANDBY_CIPHER_SUITES",
    "STANDBY_CLIENT_CRL_FILE",
    "STANDBY_LOG_LEVEL",
    "STANDBY_LOG_RETAIN_BYTES",
    "STANDBY_LOG_SEGMENT_BYTES",
    "STANDBY_MAX_CONCURRENT_STREAMS",
    "STANDBY_MEMORY_LIMIT",
    "STANDBY_TLS_MIN_VERSION",
    "STANDBY_WATCH_PROGRESS_INTERVAL_MS",
];
/// The operator's volumes have these names, or start with [`OWNED_VOLUME_PREFIX`].
const OWNED_VOLUMES: [&str; 3] = ["data", "tls", "site"];
const OWNED_VOLUME_PREFIX: &str = "standby-";
/// The operator's volumes are mounted in these directories.
const OWNED_PATHS: [&str; 2] = ["/var/lib/standby", "/etc/standby"];

/// An overlay that sets none of the operator's fields. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodTemplate(Option<Box<PodSpec>>);

impl PodTemplate {
    /// Merges the overlay into `spec`, as a strategic merge patch would.
    pub fn apply_to(&self, spec: &mut PodSpec) {
        if let Some(overlay) = &self.0 {
            spec.merge_from(PodSpec::clone(overlay));
        }
    }

    /// The objects that must exist before the pod can start.
    #[must_use]
    pub fn references(&self) -> Vec<Reference<'_>> {
        self.0.as_deref().map_or_default(references::of)
    }

    /// The overlay as it enters the pod hash; null if there is none.
    pub(crate) fn hashed(&self) -> Value {
        json!(self.0)
    }
}

/// An overlay with an error is dropped whole, because its parts depend on each other.
pub(super) fn validate(given: Option<&Value>, errors: &mut Vec<Invalid>) -> PodTemplate {
    let known_errors = errors.len();
    let mut overlay = PodSpec::default();
    let given = given.and_then(|given| embedded::within_limits(ROOT, given, errors));
    for (name, value) in given.into_iter().flat_map(members) {
        let field = format!("{ROOT}.{name}");
        match name {
            "spec" => overlay = parse_spec(value, errors),
            "metadata" => errors.push(owned(field, Some("podMetadata"))),
            _ => errors.push(Invalid::field(field, "is not a known field")),
        }
    }
    check_volumes(&overlay, errors);
    check_containers(&overlay, errors);
    let is_usable = errors.len() == known_errors && overlay != PodSpec::default();
    PodTemplate(is_usable.then(|| Box::new(overlay)))
}

fn owned(field: String, instead: Option<&str>) -> Invalid {
    let hint = instead.map(|other| format!("; use spec.{other}"));
    let problem = format!("is set by the operator{}", hint.unwrap_or_default());
    Invalid::field(field, problem)
}

fn parse_spec(given: &Value, errors: &mut Vec<Invalid>) -> PodSpec {
    for (name, instead) in OWNED_POD_FIELDS {
        if !given[name].is_null() {
            errors.push(owned(format!("{SPEC}.{name}"), instead));
        }
    }
    embedded::parse_pod_spec(SPEC, given, errors)
}

fn check_volumes(overlay: &PodSpec, errors: &mut Vec<Invalid>) {
    for volume in overlay.volumes.iter().flatten() {
        let name = volume.name.as_str();
        let field = format!("{SPEC}.volumes[{name}]");
        if name.is_empty() {
            errors.push(Invalid::field(field, "needs a name"));
        } else if OWNED_VOLUMES.contains(&name) || name.starts_with(OWNED_VOLUME_PREFIX) {
            errors.push(owned(field, None));
        }
    }
}

fn check_containers(overlay: &PodSpec, errors: &mut Vec<Invalid>) {
    let regular = overlay
        .containers
        .iter()
        .map(|container| ("containers", container));
    let init = overlay.init_containers.iter().flatten();
    let mut names = Vec::new();
    for (list, container) in regular.chain(init.map(|container| ("initContainers", container))) {
        let name = container.name.as_str();
        let field = format!("{SPEC}.{list}[{name}]");
        if names.contains(&name) || (name == CONTAINER && list != "containers") {
            errors.push(Invalid::field(field, "has the name of another container"));
        } else if name == CONTAINER {
            check_node_container(&field, container, errors);
        } else if name.is_empty() || container.image.is_none() {
            let problem = format!("needs a name and an image; the node's is named {CONTAINER}");
            errors.push(Invalid::field(field, problem));
        }
        names.push(name);
    }
}

fn check_node_container(field: &str, container: &Container, errors: &mut Vec<Invalid>) {
    for (name, _) in members(&json!(container)) {
        if !OPEN_CONTAINER_FIELDS.contains(&name) {
            let is_in_spec = ["image", "imagePullPolicy", "resources"].contains(&name);
            errors.push(owned(format!("{field}.{name}"), is_in_spec.then_some(name)));
        }
    }
    for variable in container.env.iter().flatten() {
        let name = variable.name.as_str();
        if name.starts_with("STANDBY_") && !OPEN_VARIABLES.contains(&name) {
            errors.push(owned(format!("{field}.env[{name}]"), None));
        }
    }
    for mount in container.volume_mounts.iter().flatten() {
        // The kubelet resolves a relative path against the root.
        let path = Path::new("/").join(&mount.mount_path);
        let overlaps = |own: &&str| path.starts_with(own) || Path::new(own).starts_with(&path);
        if let Some(own) = OWNED_PATHS.into_iter().find(overlaps) {
            errors.push(Invalid::field(
                format!("{field}.volumeMounts[{}]", mount.mount_path),
                format!("overlaps {own}, which is set by the operator"),
            ));
        }
    }
}
