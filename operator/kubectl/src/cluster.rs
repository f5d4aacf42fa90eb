//! Accessors for the annotations and status of a `StandbyCluster`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use standby_api::backup::Backup;
use standby_api::reasons::ConditionReason;
use standby_api::site::{SiteRole, SiteStatus};
use standby_api::{GroupNodeStatus, Promotion, StandbyCluster, StandbyClusterStatus, names};

use crate::error::{Error, Result};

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

/// The site status, if the cluster accepts no writes because another site does.
pub(crate) fn replica_status(cluster: &StandbyCluster) -> Option<&SiteStatus> {
    let site = cluster.status.as_ref()?.site.as_ref()?;
    (site.role != SiteRole::Home).then_some(site)
}

/// The nodes of a replica cluster and of replica groups.
pub(crate) fn members(status: &StandbyClusterStatus) -> impl Iterator<Item = &GroupNodeStatus> {
    let own = status.site.iter().flat_map(|site| &site.nodes);
    own.chain(status.replica_groups.iter().flat_map(|group| &group.nodes))
}

/// A refusal that suggests what to do instead.
pub(crate) fn refused(why: String, suggestion: impl Into<String>) -> Error {
    let suggestion = Some(suggestion.into());
    Error::Refused { why, suggestion }
}

/// A refusal that has nothing to suggest.
pub(crate) fn declined(why: impl Into<String>) -> Error {
    let (why, suggestion) = (why.into(), None);
    Error::Refused { why, suggestion }
}

/// The refusal of a verb that needs the primary.
pub(crate) fn no_primary(cluster: &StandbyCluster) -> Error {
    let why = format!("{} has no running primary", full_name(cluster));
    refused(why, "`kubectl standby status` shows why")
}

/// `spec.backup`, or a refusal if it is not set.
pub(crate) fn backup_spec(cluster: &StandbyCluster) -> Result<&Backup> {
    cluster.spec.backup.as_deref().ok_or_else(|| {
        let why = format!("{} has no backups", full_name(cluster));
        refused(why, "set spec.backup.store")
    })
}

/// Checks that `spec.feed.sites` lists `site`.
pub(crate) fn listed_site(cluster: &StandbyCluster, site: &str) -> Result<()> {
    let sites = cluster.spec.feed.iter().flat_map(|feed| &feed.sites);
    let listed: Vec<&str> = sites.map(|site| site.name.as_str()).collect();
    if listed.contains(&site) {
        return Ok(());
    }
    let suggestion = if listed.is_empty() {
        "add it to spec.feed.sites".to_owned()
    } else {
        format!("spec.feed.sites lists {}", listed.join(", "))
    };
    let why = format!("{} has no site {site:?}", full_name(cluster));
    Err(refused(why, suggestion))
}

/// Whether `node` is named like a pod of the cluster or of one of its replica groups.
pub(crate) fn owns_node(cluster: &StandbyCluster, node: &str) -> bool {
    let prefix = node.rsplit_once('-').map(|(prefix, _)| prefix);
    prefix == cluster.metadata.name.as_deref() || group_of(cluster, node).is_some()
}

/// The name and kind of the replica group that `node` belongs to.
pub(crate) fn group_of<'a>(
    cluster: &'a StandbyCluster,
    node: &str,
) -> Option<(&'a str, Promotion)> {
    let rest = node.strip_prefix(&format!("{}-", cluster.name_any()))?;
    let (name, _) = rest.rsplit_once('-')?;
    let mut groups = cluster.spec.replica_groups.iter();
    let group = groups.find(|group| group.name == name)?;
    Some((&group.name, group.promotion))
}
