//! Replica groups: `spec.replicaGroups` and `status.replicaGroups`.

#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cluster::{Resources, ServiceTemplate};
use crate::placement::Placement;
use crate::zeo::ZeoRecovery;

/// Additional nodes with their own placement, usually in another location.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaGroup {
    /// Name of the group. Its pods are NAME-GROUP-N, and its Service is NAME-GROUP-ro.
    #[schemars(length(min = 1, max = 15))]
    #[x_kube(validation = Rule::new("self.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message(Message::Expression(
        "'name must start with a letter and contain only a-z, 0-9 and -, was \"' + self + '\"'".into()
    )))]
    pub name: String,
    /// Number of nodes. Each holds a full copy.
    #[serde(default = "instances_default")]
    #[schemars(range(min = 1, max = 9))]
    pub instances: i32,
    /// Never: the nodes receive only committed writes, are never waited for, and never take over.
    /// Candidate: they are ordinary nodes that may become standby or primary. Immutable.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message("promotion is immutable: add a group with another name, then remove this one"))]
    pub promotion: Promotion,
    /// Pod scheduling constraints. Nothing is inherited from spec.placement.
    #[serde(default)]
    pub placement: Placement,
    /// The persistent volume of each node.
    #[serde(default)]
    pub storage: GroupStorage,
    /// Compute resources of each node. Defaults to spec.resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// An overlay for the group's pods, instead of spec.podTemplate. Defaults to spec.podTemplate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schemas::embedded_object")]
    pub pod_template: Option<Value>,
    /// The Service NAME-GROUP-ro. Nothing is inherited from spec.services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceTemplate>,
    /// What a ZEO node copies when it resyncs. Full: every revision it lacks. Fast: only current
    /// revisions. Defaults to spec.zeo.recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ZeoRecovery")]
    pub recovery: Option<ZeoRecovery>,
}

/// Whether the nodes of a group may take over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Promotion {
    /// They are never standby or primary (V12).
    #[default]
    Never,
    /// They are ordinary nodes.
    Candidate,
}

/// The persistent volume of each node of a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStorage {
    /// Size of each volume; at least 1Gi. Defaults to spec.storage.size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schemas::quantity_text")]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Gi')) >= 0").message(Message::Expression(
        "'size must be a quantity of at least 1Gi, such as 10Gi, was \"' + self + '\"'".into()
    )))]
    pub size: Option<Quantity>,
    /// Storage class of the volumes. Defaults to spec.storage.storageClassName. Naming another
    /// class replaces the volumes one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

fn instances_default() -> i32 {
    1
}

/// The state of one replica group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// Name of the group.
    #[schemars(length(max = 63))]
    pub name: String,
    /// Never: its nodes never take over. Candidate: they may become standby or primary.
    pub promotion: Promotion,
    /// Desired number of nodes; 0 while the group is being removed.
    pub instances: i32,
    /// Number of nodes in the group's Service.
    pub ready_instances: i32,
    /// Whether every node is reachable and caught up.
    pub in_sync: bool,
    /// The state as a CamelCase value, as in the GroupsInSync condition.
    #[schemars(length(max = 64))]
    pub reason: String,
    /// The state in one sentence.
    #[schemars(length(max = 1024))]
    pub message: String,
    /// The highest lagMs of the nodes in the Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// The highest lagBytes of the nodes in the Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<i64>,
    /// The state of each node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 16))]
    pub nodes: Vec<GroupNodeStatus>,
}

/// The state of one node of a replica group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupNodeStatus {
    /// Name of the pod.
    #[schemars(length(max = 63))]
    pub name: String,
    /// The Kubernetes Node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub host: Option<String>,
    /// The zone of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub zone: Option<String>,
    /// Whether the operator receives the node's reports.
    pub reachable: bool,
    /// Whether the node is in the group's Service.
    pub serving: bool,
    /// The node that it replicates from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub source: Option<String>,
    /// Index of the last log entry applied, as last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<i64>,
    /// Age of the node's data in milliseconds. For an unreachable node, an upper bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// Size of the committed writes that the node lacks. Estimated while it is cut off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<i64>,
    /// When lagMs was computed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// What the node is doing, or what is wrong with it.
    #[schemars(length(max = 1024))]
    pub reason: String,
}
