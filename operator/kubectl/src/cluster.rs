//! Accessors for the annotations and status of a `StandbyCluster`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use standby_api::reasons::ConditionReason;
use standby_api::{StandbyCluster, StandbyClusterStatus, names};

/// The operator truncates status text at about 1,000 characters, so long values are compared by
/// a prefix of this length.
const COMPARED_BYTES: usize = 900;

/// `NAMESPACE/NAME`.
pub(crate) fn full_name(cluster: &StandbyCluster) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    format!("{namespace}/{}", cluster.name_any())
}

pub(crate) fn is_paused(cluster: &StandbyCluster) -> bool {
    cluster
        .annotations()
        .get(names::ANNOTATION_PAUSED)
        .is_some_and(|value| value.trim() == "true")
}

pub(crate) fn fenced_nodes(cluster: &StandbyCluster) -> Vec<String> {
    annotation_list(cluster, names::ANNOTATION_FENCE)
}

/// The entries of a comma-separated annotation.
pub(crate) fn annotation_list(cluster: &StandbyCluster, annotation: &str) -> Vec<String> {
    let value = cluster.annotations().get(annotation);
    let entries = value.into_iter().flat_map(|value| value.split(','));
    entries
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(String::from)
        .collect()
}

/// Whether `recorded`, a possibly truncated value from the status, matches an annotation's `value`.
pub(crate) fn matches_value(recorded: &str, value: &str) -> bool {
    recorded == value
        || (value.len() > COMPARED_BYTES
            && recorded.len() >= COMPARED_BYTES
            && recorded.as_bytes()[..COMPARED_BYTES] == value.as_bytes()[..COMPARED_BYTES])
}

/// The condition of type `kind`.
pub(crate) fn condition<'a>(status: &'a StandbyClusterStatus, kind: &str) -> Option<&'a Condition> {
    status
        .conditions
        .iter()
        .find(|condition| condition.type_ == kind)
}

/// The condition of type `kind`, if its status is `True`.
pub(crate) fn true_condition<'a>(
    status: &'a StandbyClusterStatus,
    kind: &str,
) -> Option<&'a Condition> {
    condition(status, kind).filter(|condition| condition.status == "True")
}

/// The reason of the condition of type `kind`. `None` if the condition is missing, or if a newer
/// operator set a reason that this plugin does not know.
pub(crate) fn reason(status: &StandbyClusterStatus, kind: &str) -> Option<ConditionReason> {
    condition(status, kind)?.reason.parse().ok()
}
