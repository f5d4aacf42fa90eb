//! Replication between Kubernetes clusters: `spec.feed`, `spec.replicaOf` and `status.site`.

#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]

mod token;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::token::{Token, TokenError};
use crate::cluster::ServiceType;
use crate::group::GroupNodeStatus;

/// Request, `<site>@<epoch>`: stop accepting writes and issue a promotion token for this site. Void
/// in any other epoch.
pub const ANNOTATION_DEMOTE: &str = "standby.dev/demote";
/// Request, a [`Token`]: make this replica cluster the home site without data loss.
pub const ANNOTATION_PROMOTE_SITE: &str = "standby.dev/promote-site";
/// Request: make this replica cluster the home site, and lose the writes that it lacks.
///
/// The value is JSON: `{"cluster":"<namespace>/<name>","epoch":N,"by":"…","why":"…"}`, where
/// `epoch` is `status.site.epoch`.
pub const ANNOTATION_FORCE_PROMOTE_SITE: &str = "standby.dev/force-promote-site";
/// Request: comma-separated `<pod>/<volume>` entries from `status.site.diverged` to discard.
pub const ANNOTATION_DISCARD_VOLUMES: &str = "standby.dev/discard-volumes";

/// Condition of a replica cluster: it receives the home site's writes.
pub const CONDITION_REPLICATING: &str = "Replicating";
/// Condition of a home site with `spec.feed.sites`: every listed site is connected.
pub const CONDITION_SITES_CONNECTED: &str = "SitesConnected";

/// Maximum length of a site's name.
pub const SITE_NAME_LENGTH_MAX: usize = 15;
/// Maximum length of `spec.replicaOf.endpoints`.
pub const ENDPOINTS_MAX: usize = 8;

/// The name of the Service through which other sites reach a cluster's feed.
#[must_use]
pub fn feed_service_name(cluster: &str) -> String {
    format!("{cluster}-feed")
}

/// The name of the Secret with the certificate that `cluster` issues to `site`.
#[must_use]
pub fn site_secret_name(cluster: &str, site: &str) -> String {
    format!("{cluster}-site-{site}")
}

/// Whether `name` is valid as the name of a site.
#[must_use]
pub fn is_site_name(name: &str) -> bool {
    crate::names::is_valid(name, SITE_NAME_LENGTH_MAX)
}

/// Whether `text` is `HOST:PORT`, with brackets around an IPv6 address.
#[must_use]
pub fn is_endpoint(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-');
    let is_host = match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => (1..=253).contains(&host.len()) && host.bytes().all(is_name_byte),
    };
    is_host
        && port.bytes().all(|byte| byte.is_ascii_digit())
        && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// The feed that replica clusters in other Kubernetes clusters subscribe to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.nodePort) || self.serviceType != 'ClusterIP'")
        .field_path(".nodePort")
        .message("nodePort needs serviceType NodePort or LoadBalancer")
)]
pub struct Feed {
    /// Type of the Service NAME-feed, whose port is 2383. ClusterIP: reachable only inside
    /// Kubernetes. NodePort: also on a port of every host. LoadBalancer: also through a load
    /// balancer, which must pass TLS through.
    #[serde(default)]
    pub service_type: ServiceType,
    /// Node port of the Service. Kubernetes allocates one by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
    /// Annotations of the Service, for example to request an internal load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::annotation_map")]
    pub service_annotations: BTreeMap<String, String>,
    /// CIDR blocks that the NetworkPolicy admits to the feed port, as the pods see them after any
    /// address translation. If empty, all sources are admitted. A site certificate is always
    /// required.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 43)))]
    pub from: Vec<String>,
    /// The sites that may subscribe. Each gets the Secret NAME-site-SITE. Removing a site revokes
    /// its access.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 8))]
    pub sites: Vec<FeedSite>,
}

/// A site that may subscribe to the feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FeedSite {
    /// Name of the site: at most 15 of a-z, 0-9 and -, starting with a letter.
    #[schemars(
        length(min = 1, max = 15),
        regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Whether this cluster stops accepting writes when the site reports that it was promoted by
    /// force. Any holder of the site's certificate can then stop this cluster. If false, both sites
    /// accept writes after such a promotion, and those of one are lost.
    #[serde(default = "may_take_over_default")]
    pub may_take_over: bool,
}

fn may_take_over_default() -> bool {
    true
}

/// The site that a replica cluster copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaOf {
    /// The name under which the other site lists this one in feed.sites.
    #[schemars(
        length(min = 1, max = 15),
        regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub site: String,
    /// The other site's status.site.clusterId. New volumes are created with this ID.
    #[schemars(length(min = 1, max = 40), regex(pattern = r"^[-a-zA-Z0-9]+$"))]
    pub cluster_id: String,
    /// Addresses of the other site's Service NAME-feed, as HOST:PORT, most preferred first.
    #[schemars(
        length(min = 1, max = 8),
        inner(
            length(max = 259),
            regex(pattern = r"^(\[[0-9a-fA-F:.]+\]|[-a-zA-Z0-9.]+):[0-9]{1,5}$")
        )
    )]
    pub endpoints: Vec<String>,
    /// Name of the local copy of the Secret that the other site issued to this one.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

/// A cluster's part in replication between sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteStatus {
    /// Home: accepts writes. Replica: a read-only copy of another site. Superseded: was the home
    /// until another site was promoted by force, and does not follow that site yet.
    pub role: SiteRole,
    /// The ID that all sites of this cluster share.
    #[schemars(length(max = 40))]
    pub cluster_id: String,
    /// The highest epoch that a replica cluster knows. A forced promotion must name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i64>,
    /// After a demotion: the token that promotes the chosen site. Unset once this cluster follows
    /// that site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub token: Option<String>,
    /// Upper bound on the age of the data that a replica cluster serves, in milliseconds, for its
    /// stalest node. Unset if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// Size of the writes that the stalest node lacked at its last contact with a source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<i64>,
    /// The state of each node of a replica cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 16))]
    pub nodes: Vec<GroupNodeStatus>,
    /// The volumes, as pod/volume, that hold writes which are not in the home site's history.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 128)))]
    pub diverged: Vec<String>,
    /// The sites in spec.feed.sites.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 8))]
    pub sites: Vec<FeedSiteStatus>,
}

/// A cluster's role among its sites.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SiteRole {
    /// Accepts writes.
    #[default]
    Home,
    /// A read-only copy of another site.
    Replica,
    /// Was the home until another site was promoted by force.
    Superseded,
}

/// A listed site, as this cluster's feed sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FeedSiteStatus {
    /// Name of the site.
    #[schemars(length(max = 15))]
    pub name: String,
    /// Whether a node of the site is subscribed.
    pub connected: bool,
    /// Size of the writes that the site lacks. Unset while it is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<i64>,
    /// When the certificate that the site last presented expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<Time>,
}

#[cfg(test)]
mod tests;
