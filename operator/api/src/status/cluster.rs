//! The status of a `StandbyCluster`.
//!
//! The operator bases its decisions on the `StandbyView` and on node reports, not on the status. A
//! new leader reads back only what may exist nowhere else: `dataLoss`, which is pushed with every
//! view and survives the loss of the view object; `failovers`, which feeds the failover rate limit;
//! `replicaGroups`, which has the last known state of unreachable groups; and `site.role`, which
//! keeps a replica cluster from becoming writable by an edit of its spec.
//! It also continues from `rollout`, `backup`, `mirror`, `restoredFrom`, `restoreFallback` and their
//! requests in `orders`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::rollout::RolloutStatus;
use super::{DataLoss, FailoverStatus, NextStep, NodeRole, OptionStatus, OrderStatus};
use crate::backup::{BackupStatus, RestoreFallback};
use crate::group::GroupStatus;
use crate::migration::MirrorStatus;
use crate::scrub::ScrubStatus;
use crate::site::SiteStatus;

/// The observed state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StandbyClusterStatus {
    /// The conditions Ready, Available, Safe, Reconciling, Stalled, GroupsInSync, Replicating,
    /// SitesConnected, BackedUp, Restored, RelayReady, ServiceRefused, Importing, StorageWarning,
    /// SlowNodes, DataDamaged and EarlierArchive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    #[schemars(length(max = 24))]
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
    /// The users of spec.etcd.users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub users: Vec<UserStatus>,
    /// The first 16 ready hosts that should run a relay, but have no ready one or one that lacks CPU.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 253)))]
    pub hosts_without_relay: Vec<String>,
    /// The scrubs of each node that has begun one, including the nodes of replica groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 64))]
    pub scrubs: Vec<ScrubStatus>,
    /// The last healthy pod specs, and the progress of an upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Box<RolloutStatus>>,
    /// The cluster's part in replication between sites. Unset without feed and replicaOf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteStatus>,
    /// The state of the backups. Unset without spec.backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The progress of spec.bootstrap.etcd with follow. Unset until the first copy is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Box<MirrorStatus>>,

    /// ID of the cluster whose backup this one was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub restored_from: Option<String>,
    /// Set if backup.onCreate found no archive, so that the cluster starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_fallback: Option<Box<RestoreFallback>>,

    /// The last ten failovers and switchovers, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["epoch".into()]))]
    #[schemars(length(max = 10))]
    pub failovers: Vec<FailoverStatus>,

    /// How much of the log is known to be committed. A restarted node with a shorter log was rolled
    /// back, and its promotion needs a data-loss approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<Box<CommittedStatus>>,
}

/// A lower bound of the commit index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommittedStatus {
    /// The UID of this resource. A status that was copied from another resource does not count.
    #[schemars(length(max = 64))]
    pub uid: String,

    /// The ID of the cluster whose log this is.
    #[schemars(length(max = 253))]
    pub cluster_id: String,

    /// The epoch in which a node reported the index.
    pub epoch: i64,

    /// The highest commit index that a node has reported.
    pub index: i64,
}

/// The state of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Name of the pod.
    #[schemars(length(max = 63))]
    pub name: String,
    /// ID of the node's volume, once known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub volume: Option<String>,
    /// The node's role in the recorded view. primary: accepts writes. synchronous: has every
    /// acknowledged write. replica: replicates asynchronously.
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
    /// How long the node takes to make a write durable, in microseconds. Set only while it is slow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_latency_micros: Option<i64>,
    /// The same latency of its fastest peer. Set only while the node is slow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_latency_micros: Option<i64>,
}

/// The state of a declared user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserStatus {
    /// The user's name.
    #[schemars(length(max = 63))]
    pub name: String,
    /// The Secret for its client certificate.
    #[schemars(length(max = 253))]
    pub secret_name: String,
    /// Whether that Secret holds a valid certificate.
    pub secret_ready: bool,
    /// The first 8 other users that can read or write some of its keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(max = 63)))]
    pub overlaps_with: Vec<String>,
}
