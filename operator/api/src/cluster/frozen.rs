//! Frozen copies of the exhaustive spec types of 0.1.0. Never change them: add to
//! [`crate::v1alpha1`], whose schemas they share.

#![deprecated(
    since = "0.2.0",
    note = "lacks newer fields; use the type in `standby_api::v1alpha1`"
)]
#![allow(deprecated, missing_docs, reason = "documented in `v1alpha1`")]
#![allow(
    clippy::duplicated_attributes,
    reason = "printer columns of the same type are not duplicates"
)]

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::backup::{Backup, Bootstrap};
use crate::cluster::{
    Deletion, Detection, Durability, EtcdOptions, FailoverLimit, FailoverMode, ImagePullPolicy,
    Interface, Maintenance, NetworkPolicyOptions, PodMetadata, Preference, Reads, Relay, Resources,
    ServiceOptions, Tls,
};
use crate::group::ReplicaGroup;
use crate::placement::Placement;
use crate::site::{Feed, ReplicaOf};
use crate::status::StandbyClusterStatus;
use crate::zeo::ZeoOptions;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(
    group = "standby.dev",
    version = "v1alpha1",
    kind = "StandbyCluster",
    plural = "standbyclusters",
    shortname = "sbc",
    category = "standby",
    namespaced,
    status = "StandbyClusterStatus",
    derive = "PartialEq",
    doc = "A replicated storage cluster: one primary, a synchronous standby that has every acknowledged write, and asynchronous read replicas.",
    scale(
        spec_replicas_path = ".spec.instances",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether every node is healthy and the cluster is available and safe"
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.phase",
        description = "One-line summary of the cluster's state"
    ),
    printcolumn(
        name = "Primary",
        type_ = "string",
        json_path = ".status.primary",
        description = "The node that accepts writes"
    ),
    printcolumn(
        name = "Sync-Standby",
        type_ = "string",
        json_path = ".status.synchronousStandby",
        description = "The synchronous standbys"
    ),
    printcolumn(
        name = "Replicas",
        type_ = "string",
        json_path = ".status.nodesReady",
        description = "Ready nodes out of desired nodes"
    ),
    printcolumn(
        name = "Safe",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Safe\")].status",
        description = "Whether a failover now would lose no acknowledged write"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 40").message(Message::Expression(
        "'metadata.name must have at most 40 characters, was \"' + self.metadata.name + '\": pod \
         and Service names are derived from it'".into()
    )),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message(Message::Expression(
        "'metadata.name must start with a letter and contain only a-z, 0-9 and -, was \"' + \
         self.metadata.name + '\": Services are named after it'".into()
    ))
)]
#[serde(rename_all = "camelCase")]
#[schemars(with = "crate::v1alpha1::StandbyClusterSpec")]
pub struct StandbyClusterSpec {
    #[serde(default)]
    pub interface: Interface,
    #[serde(default = "instances_default")]
    pub instances: i32,
    #[serde(default)]
    pub durability: Durability,
    #[serde(default)]
    pub reads: Reads,
    #[serde(default)]
    pub failover: Failover,
    #[serde(default)]
    pub maintenance: Maintenance,
    #[serde(default)]
    pub hibernated: bool,
    pub storage: Storage,
    #[serde(default)]
    pub resources: Resources,
    #[serde(default)]
    pub tls: Tls,
    #[serde(default)]
    pub placement: Placement,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replica_groups: Vec<ReplicaGroup>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feed: Option<Feed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_of: Option<ReplicaOf>,
    #[serde(default)]
    pub services: ServiceOptions,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<Relay>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<Backup>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Box<Bootstrap>>,
    #[serde(default)]
    pub network_policy: NetworkPolicyOptions,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<ImagePullPolicy>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<String>,
    #[serde(default)]
    pub pod_metadata: PodMetadata,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<Value>,
    #[serde(default)]
    pub etcd: EtcdOptions,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zeo: Option<ZeoOptions>,
}

impl StandbyClusterSpec {
    #[must_use]
    pub fn for_unread() -> Self {
        Self {
            interface: Interface::default(),
            instances: instances_default(),
            durability: Durability::default(),
            reads: Reads::default(),
            failover: Failover::default(),
            maintenance: Maintenance::default(),
            hibernated: false,
            storage: Storage {
                size: Quantity("1Gi".into()),
                storage_class_name: None,
                deletion_policy: Deletion::Retain,
            },
            resources: Resources::default(),
            tls: Tls::default(),
            placement: Placement::default(),
            replica_groups: Vec::new(),
            feed: None,
            replica_of: None,
            backup: None,
            bootstrap: None,
            services: ServiceOptions::default(),
            relay: None,
            network_policy: NetworkPolicyOptions::default(),
            image: None,
            image_pull_policy: None,
            image_pull_secrets: Vec::new(),
            pod_metadata: PodMetadata::default(),
            pod_template: None,
            etcd: EtcdOptions::default(),
            zeo: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(with = "crate::v1alpha1::Storage")]
pub struct Storage {
    pub size: Quantity,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class_name: Option<String>,
    #[serde(default)]
    pub deletion_policy: Deletion,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(with = "crate::v1alpha1::Failover")]
pub struct Failover {
    #[serde(default)]
    pub mode: FailoverMode,
    #[serde(default)]
    pub detection: Detection,
    #[serde(default = "replace_after_ms_default")]
    pub replace_after_ms: i64,
    #[serde(default)]
    pub preference: Preference,
    #[serde(default)]
    pub limit: FailoverLimit,
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            mode: FailoverMode::default(),
            detection: Detection::default(),
            replace_after_ms: replace_after_ms_default(),
            preference: Preference::default(),
            limit: FailoverLimit::default(),
        }
    }
}

fn instances_default() -> i32 {
    3
}

fn replace_after_ms_default() -> i64 {
    60_000
}

impl From<&StandbyCluster> for crate::v1alpha1::StandbyCluster {
    fn from(frozen: &StandbyCluster) -> Self {
        serde_json::to_value(frozen)
            .and_then(serde_json::from_value)
            .expect("every newer field is optional")
    }
}
