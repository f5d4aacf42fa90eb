//! Validates the labels and annotations that the user adds.

use std::collections::BTreeMap;

use standby_api::{Metadata, StandbyClusterSpec};

use super::certificates::is_dns_name;
use super::invalid::Invalid;

/// The keys outside `standby.dev` that the operator sets on every object.
const OWN_KEYS: [&str; 5] = [
    "app.kubernetes.io/component",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/name",
    "app.kubernetes.io/version",
];
/// The keys that it sets on some objects. On the others, they would misdirect clients or autoscalers.
const UNINHERITABLE_KEYS: [&str; 6] = [
    "cluster-autoscaler.kubernetes.io/safe-to-evict",
    "endpointslice.kubernetes.io/managed-by",
    "endpointslice.kubernetes.io/skip-mirror",
    "karpenter.sh/do-not-disrupt",
    "kubernetes.io/service-name",
    "service.kubernetes.io/headless",
];
/// Kubernetes' limit for a label's value, and for a key without its prefix.
const NAME_LENGTH_MAX: usize = 63;
const NAME_FORM: &str =
    "up to 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends";

/// Whether only the operator may set `key`.
pub(crate) fn is_reserved(key: &str) -> bool {
    key.starts_with("standby.dev/") || OWN_KEYS.contains(&key)
}

/// Whether `spec.inheritedMetadata` may have `key`.
pub(crate) fn is_inheritable(key: &str) -> bool {
    !is_reserved(key) && !UNINHERITABLE_KEYS.contains(&key)
}

/// Appends an error for each key of `map` that is reserved for the operator.
pub(super) fn check_reserved(
    errors: &mut Vec<Invalid>,
    field: &str,
    map: &BTreeMap<String, String>,
) {
    let reserved = map.keys().filter(|key| is_reserved(key));
    errors.extend(reserved.map(|key| Invalid::reserved(field, key)));
}

/// The valid entries of `spec.inheritedMetadata`.
pub(super) fn inherited(spec: &StandbyClusterSpec, errors: &mut Vec<Invalid>) -> Metadata {
    let given = *spec.inherited_metadata.clone().unwrap_or_default();
    additional("spec.inheritedMetadata", given, errors)
}

/// The valid entries of the metadata at `field`.
pub(super) fn additional(field: &str, mut given: Metadata, errors: &mut Vec<Invalid>) -> Metadata {
    let mut accept = |kind: &str, key: &String, label_value: &str| {
        let field = format!("{field}.{kind}");
        let reserved = || (!is_inheritable(key)).then(|| Invalid::reserved(&field, key));
        let error = malformed(&field, key, label_value).or_else(reserved);
        error.map(|error| errors.push(error)).is_none()
    };
    (given.labels).retain(|key, value| accept("labels", key, value));
    (given.annotations).retain(|key, _| accept("annotations", key, ""));
    given
}

/// What is wrong with a label at `field`. The API server refuses every object that has a malformed one.
pub(super) fn malformed(field: &str, key: &str, value: &str) -> Option<Invalid> {
    let (prefix, name) = key.split_once('/').unzip();
    let problem = if !prefix.is_none_or(is_dns_name) || !is_name(name.unwrap_or(key)) {
        format!("has the key {key:?}, which must be an optional DOMAIN/ and {NAME_FORM}")
    } else if !value.is_empty() && !is_name(value) {
        format!("has the value {value:?}, which must be {NAME_FORM}")
    } else {
        return None;
    };
    Some(Invalid::field(field, problem))
}

fn is_name(name: &str) -> bool {
    let is_alphanumeric = |character: char| character.is_ascii_alphanumeric();
    name.len() <= NAME_LENGTH_MAX
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
        && name
            .chars()
            .all(|character| is_alphanumeric(character) || "-_.".contains(character))
}
