//! The status of a `StandbyCluster`.
//!
//! The operator bases its decisions on the `StandbyView` and on node reports, not on the status. A
//! new leader reads back only what may exist nowhere else: `dataLoss`, which is pushed with every
//! view and survives the loss of the view object; `failovers`, which feeds the failover rate limit;
//! `replicaGroups`, which has the last known state of unreachable groups; and `site.role`, which
//! keeps a replica cluster from becoming writable by an edit of its spec.
//! It also continues from `backup`, `restoredFrom` and the backup requests in `orders`.

#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]
#![allow(clippy::struct_field_names, reason = "field names include their unit")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, MicroTime, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::BackupStatus;
use crate::group::GroupStatus;
use crate::site::SiteStatus;

/// The observed state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StandbyClusterStatus {
    /// The conditions Ready, Available, Safe, Reconciling, Stalled, GroupsInSync, Replicating,
    /// SitesConnected, BackedUp, Restored, RelayReady and ServiceRefused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    #[schemars(length(max = 16))]
    pub conditions: Vec<Condition>,
    /// The metadata.generation that this status describes; -1 until the operator has written one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Human-readable summary of the state. Programs should read the conditions instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub phase: Option<String>,
    /// One-sentence explanation of the phase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub why: Option<String>,
    /// The operator's next steps, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub next: Vec<NextStep>,
    /// Actions available to the administrator, with their costs. Empty unless manual intervention
    /// is needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub options: Vec<OptionStatus>,
    /// Outcomes of the last ten requests made by annotation, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10))]
    pub orders: Vec<OrderStatus>,
    /// Every approved loss of acknowledged writes. Entries are never removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["epoch".into()]))]
    #[schemars(length(max = 32))]
    pub data_loss: Vec<DataLoss>,
    /// Epoch of the recorded view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i64>,
    /// The pod that accepts writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub primary: Option<String>,
    /// The pods that are synchronous standbys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Set)]
    #[schemars(length(max = 10), inner(length(max = 63)))]
    pub synchronous: Vec<String>,
    /// The synchronous standbys as one string, for kubectl get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub synchronous_standby: Option<String>,
    /// Number of pods.
    #[serde(default)]
    pub replicas: i32,
    /// Number of healthy pods that are the primary or replicate from it.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Ready and desired nodes as one string, such as 3/3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub nodes_ready: Option<String>,
    /// Label selector for the cluster's pods, used by the scale subresource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub selector: Option<String>,
    /// The state of each node that may take over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 32))]
    pub nodes: Vec<NodeStatus>,
    /// The state of each replica group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 16))]
    pub replica_groups: Vec<GroupStatus>,
    /// The cluster's part in replication between sites. Unset without feed and replicaOf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteStatus>,
    /// The state of the backups. Unset without spec.backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,

    /// ID of the cluster whose backup this one was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub restored_from: Option<String>,

    /// The last ten failovers and switchovers, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["epoch".into()]))]
    #[schemars(length(max = 10))]
    pub failovers: Vec<FailoverStatus>,
}

/// The state of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Name of the pod.
    #[schemars(length(max = 63))]
    pub name: String,
    /// ID of the node's volume, once known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub volume: Option<String>,
    /// The node's role in the recorded view.
    pub role: NodeRole,
    /// The Kubernetes Node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub host: Option<String>,
    /// The zone of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub zone: Option<String>,
    /// Index of the last log entry applied, and so visible to reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<i64>,
    /// Index of the last log entry that the node knows to be committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_index: Option<i64>,
    /// Replication lag: number of entries behind the primary's commit index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,
    /// Whether the node is reachable and working, and is not resyncing.
    pub healthy: bool,
    /// Why the node is or is not healthy.
    #[schemars(length(max = 1024))]
    pub reason: String,
    /// When the node's health last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Whether the node could be promoted now without data loss.
    pub promotable: bool,
    /// Why the node could or could not be promoted.
    #[schemars(length(max = 1024))]
    pub promotable_reason: String,
    /// Whether the node lacks old revisions that a fast recovery skipped. It has all current data,
    /// but nodes with a full history are preferred as standby and primary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_holes: bool,
}

/// A node's role in a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// Accepts writes.
    Primary,
    /// Has every acknowledged write.
    Synchronous,
    /// Replicates asynchronously.
    Replica,
}

impl NodeRole {
    /// The value of the `standby.dev/role` label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Synchronous => "synchronous",
            Self::Replica => "replica",
        }
    }
}

/// A step that the operator will take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NextStep {
    /// The step.
    #[schemars(length(max = 1024))]
    pub action: String,
    /// The reason for the step.
    #[schemars(length(max = 1024))]
    pub why: String,
}

/// An action available to the administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OptionStatus {
    /// One of restart, wait, promote, unfence, makeRoom, add, refill, acceptDataLoss or
    /// acceptRecovery.
    #[schemars(length(max = 64))]
    pub action: String,
    /// The pod that the action applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub node: Option<String>,
    /// The consequences of the action, in one sentence.
    #[schemars(length(max = 1024))]
    pub cost: String,
    /// Highest log index of an acknowledged write that may be lost; the approval must name at least
    /// this index. Unset if nothing is lost or the index is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses_up_to: Option<i64>,
    /// The epoch that the request or approval must name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i64>,
    /// A command that performs the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub command: Option<String>,
}

/// The outcome of a request made by annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OrderStatus {
    /// The annotation's name without its prefix, such as switchover.
    #[schemars(length(max = 64))]
    pub order: String,
    /// The annotation's value.
    #[schemars(length(max = 1024))]
    pub value: String,
    /// Accepted: in progress. Done: completed. Refused: malformed or unsafe; reevaluated while the
    /// annotation remains. Void: names a past epoch or pod.
    pub outcome: OrderOutcome,
    /// The reason for the outcome.
    #[schemars(length(max = 1024))]
    pub reason: String,
    /// When the outcome last changed.
    pub time: Time,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OrderOutcome {
    /// In progress.
    Accepted,
    /// Completed.
    Done,
    /// Malformed or unsafe. Reevaluated while the annotation remains.
    Refused,
    /// Names a past epoch or pod.
    Void,
}

/// An approved loss of acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataLoss {
    /// The epoch that the forced promotion started.
    pub epoch: i64,
    /// The pod that was promoted.
    #[schemars(length(max = 63))]
    pub node: String,
    /// Index of the promoted node's last log entry. Later entries are lost.
    pub from: i64,
    /// Highest log index that may have been acknowledged. Unset if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses_up_to: Option<i64>,
    /// The user who approved the loss.
    #[schemars(length(max = 256))]
    pub by: String,
    /// The justification given with the approval.
    #[schemars(length(max = 1024))]
    pub why: String,
    /// When the loss was recorded.
    pub time: Time,
}

/// A failover or switchover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverStatus {
    /// The epoch in which the new primary was promoted.
    pub epoch: i64,
    /// The cause as a CamelCase value, such as ContainerTerminated. Handover marks a switchover.
    #[schemars(length(max = 64))]
    pub fault: String,
    /// The cause in one sentence.
    #[schemars(length(max = 1024))]
    pub reason: String,
    /// The old primary's pod.
    #[schemars(length(max = 63))]
    pub from: String,
    /// The new primary's pod.
    #[schemars(length(max = 63))]
    pub to: String,
    /// When the operator first noticed the problem.
    pub time: MicroTime,
    /// When each step completed, in milliseconds after the failover's time field.
    #[serde(default)]
    pub steps: FailoverSteps,
    /// Milliseconds from the first notice until writes resumed. Unset while in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_ms: Option<i64>,
    /// Milliseconds without a writable primary, estimated from the standby's last contact with the
    /// old one. Unlike totalMs, it includes the time before an operator noticed. Unset while in
    /// progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable_ms: Option<i64>,
}

/// When each step of a failover completed, in milliseconds after the problem was first noticed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverSteps {
    /// The old primary was declared failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detected_ms: Option<i64>,
    /// The view naming the new primary was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view_recorded_ms: Option<i64>,
    /// The new primary reported that it is serving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_ms: Option<i64>,
    /// The new primary was published as the Service's endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announced_ms: Option<i64>,
    /// A new synchronous standby was recorded, and writes resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synchronous_again_ms: Option<i64>,
}
