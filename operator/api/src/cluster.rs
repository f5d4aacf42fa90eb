//! The `StandbyCluster` resource and its spec.
//!
//! The API server applies the defaults, which are part of the API, and enforces as CEL every rule
//! that needs only the object and its previous version. The operator checks the rest.
//!
//! Validation messages quote the rejected value only if it is a string: CEL cannot bound the length
//! of a formatted number, so such a message would exceed the cost limit.

#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]
#![allow(
    clippy::duplicated_attributes,
    reason = "printer columns of the same type are not duplicates"
)]

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::group::ReplicaGroup;
use crate::placement::Placement;
use crate::site::{Feed, ReplicaOf};
use crate::status::StandbyClusterStatus;
use crate::zeo::ZeoOptions;

/// A replicated storage cluster: one primary, a synchronous standby that has every acknowledged
/// write, and asynchronous read replicas.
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
#[x_kube(
    validation = Rule::new("self.instances != 1 || self.durability == 'Available'").field_path(".instances").message(
        "instances: 1 needs durability: Available, was Strict: a single copy has no synchronous standby, so it could never acknowledge a write"
    ),
    validation = Rule::new("!has(self.etcd) || !has(self.etcd.quotaBackendBytes) || !isQuantity(self.storage.size) || !quantity(self.storage.size).isInteger() || quantity(self.storage.size).asInteger() > self.etcd.quotaBackendBytes").field_path(".etcd.quotaBackendBytes").message(Message::Expression(
        "'etcd.quotaBackendBytes must be less than storage.size (' + self.storage.size + ')'".into()
    )),
    validation = Rule::new("self.interface == 'Etcd' || !has(self.etcd) || !(has(self.etcd.quotaBackendBytes) || has(self.etcd.autoCompactionRetentionMs))").field_path(".etcd").message(
        "the fields of etcd need interface: Etcd"
    ),
    validation = Rule::new("self.interface == 'Zeo' || !has(self.zeo)").field_path(".zeo").message(
        "zeo needs interface: Zeo"
    ),
    validation = Rule::new("self.interface == 'Zeo' || !has(self.replicaGroups) || self.replicaGroups.all(g, !has(g.recovery))").field_path(".replicaGroups").message(
        "recovery needs interface: Zeo"
    ),
    validation = Rule::new("!has(self.replicaGroups) || self.instances + self.replicaGroups.map(g, g.promotion == 'Candidate' ? g.instances : 0).sum() <= 9").field_path(".replicaGroups").message(
        "at most 9 nodes may take over: instances plus the instances of all Candidate groups"
    ),
    validation = Rule::new("!has(self.replicaGroups) || self.instances + self.replicaGroups.map(g, g.instances).sum() <= 30").field_path(".replicaGroups").message(
        "a cluster has at most 30 nodes: instances plus the instances of all groups"
    )
)]
pub struct StandbyClusterSpec {
    /// The client protocol. Etcd: etcd v3. Zeo: ZEO 5, for ZODB applications. Immutable.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message("interface is immutable: create a new cluster"))]
    pub interface: Interface,
    /// Number of nodes. Each holds a full copy: one primary, one synchronous standby, and the rest
    /// are read replicas. 1 requires durability Available.
    #[serde(default = "instances_default")]
    #[schemars(range(min = 1, max = 9))]
    pub instances: i32,
    /// What happens to writes when there is no synchronous standby. Strict: they wait until another
    /// node is in sync. Available: the primary may acknowledge them alone.
    #[serde(default)]
    pub durability: Durability,
    /// How the primary verifies its role before a linearizable read. Leased: a confirmation from
    /// the synchronous standby is valid for 0.3 s. Confirmed: every read takes a round trip; use it
    /// on virtual machines whose monotonic clock stops while they are paused.
    #[serde(default)]
    pub reads: Reads,
    /// Failover policy and failure detection.
    #[serde(default)]
    pub failover: Failover,
    /// When planned disruptions may happen.
    #[serde(default)]
    pub maintenance: Maintenance,
    /// Stops all pods and keeps the volumes and the recorded view.
    #[serde(default)]
    pub hibernated: bool,
    /// The persistent volume of each node.
    pub storage: Storage,
    /// Compute resources of each node.
    #[serde(default)]
    pub resources: Resources,
    /// TLS settings. Traffic between nodes, and from the operator, always uses mutual TLS.
    #[serde(default)]
    pub tls: Tls,
    /// Pod scheduling constraints.
    #[serde(default)]
    pub placement: Placement,
    /// Additional nodes with their own placement, usually in other locations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[schemars(length(max = 6))]
    pub replica_groups: Vec<ReplicaGroup>,
    /// Lets replica clusters in other Kubernetes clusters copy this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feed: Option<Feed>,
    /// The site to copy. A cluster that is created with it is a read-only replica cluster. Adding or
    /// removing it later neither demotes nor promotes the cluster; a home site follows this site
    /// once it is demoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_of: Option<ReplicaOf>,
    /// Endpoint selection for the cluster's Services.
    #[serde(default)]
    pub services: ServiceOptions,
    /// The NetworkPolicy for the cluster's pods.
    #[serde(default)]
    pub network_policy: NetworkPolicyOptions,
    /// Container image of the nodes. Defaults to the node image configured in the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Image pull policy. Defaults to the Kubernetes default for the image's tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<ImagePullPolicy>,
    /// Names of Secrets with credentials for pulling the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 253)))]
    pub image_pull_secrets: Vec<String>,
    /// Extra labels and annotations for the pods. Keys under standby.dev and app.kubernetes.io are
    /// reserved.
    #[serde(default)]
    pub pod_metadata: PodMetadata,
    /// Settings of the etcd interface.
    #[serde(default)]
    pub etcd: EtcdOptions,
    /// Settings of the ZEO interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zeo: Option<ZeoOptions>,
}

impl StandbyClusterSpec {
    /// A placeholder for a spec that cannot be parsed: all defaults, except that volumes are
    /// retained. Do not build resources from it.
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
            services: ServiceOptions::default(),
            network_policy: NetworkPolicyOptions::default(),
            image: None,
            image_pull_policy: None,
            image_pull_secrets: Vec::new(),
            pod_metadata: PodMetadata::default(),
            etcd: EtcdOptions::default(),
            zeo: None,
        }
    }
}

/// The client protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Interface {
    /// etcd v3.
    #[default]
    Etcd,
    /// ZEO protocol 5.
    Zeo,
}

/// What happens to writes when there is no synchronous standby (V7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Durability {
    /// Writes wait until another node is in sync.
    #[default]
    Strict,
    /// The primary may acknowledge writes alone; automatic failover is off while it does.
    Available,
}

/// How the primary verifies its role before a linearizable read (V5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Reads {
    /// With a read lease.
    #[default]
    Leased,
    /// With a round trip to the synchronous standby for every read.
    Confirmed,
}

/// Failover policy and failure detection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Failover {
    /// Automatic: the operator promotes the synchronous standby. Manual: the operator reports the
    /// failure and waits for the standby.dev/promote annotation.
    #[serde(default)]
    pub mode: FailoverMode,
    /// Failure detection thresholds.
    #[serde(default)]
    pub detection: Detection,
    /// How long a host may be unreachable before its pod is recreated on another host, in
    /// milliseconds. The pod keeps its volume if that is usable there. It gets an empty volume only
    /// if the host's Node object is gone and other nodes are in sync.
    #[serde(default = "replace_after_ms_default")]
    #[schemars(range(min = 1_000, max = 86_400_000))]
    pub replace_after_ms: i64,
    /// Preferred location of the primary. Ranks the in-sync candidates; a primary running elsewhere
    /// is switched back during a maintenance window.
    #[serde(default)]
    pub preference: Preference,
    /// Rate limit for failovers based on suspicion. A primary whose container or pod is known to be
    /// gone is always failed over.
    #[serde(default)]
    pub limit: FailoverLimit,
}

/// Preferred locations of the primary, best first. Nodes that match neither list rank last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Preference {
    /// Preferred zones (the host's topology.kubernetes.io/zone label), best first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(length(min = 1, max = 63)))]
    #[x_kube(validation = Rule::new("self.all(z, self.exists_one(y, y == z))").message("zones must not contain duplicates"))]
    pub zones: Vec<String>,
    /// Preferred pod names, best first. Takes precedence over zones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(length(min = 1, max = 63)))]
    #[x_kube(validation = Rule::new("self.all(n, self.exists_one(m, m == n))").message("nodes must not contain duplicates"))]
    pub nodes: Vec<String>,
}

/// Rate limit for failovers without proof that the primary has terminated. A primary whose
/// container or pod is known to be gone is always failed over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverLimit {
    /// Further failovers are delayed once this many have happened within withinMs.
    #[serde(default = "failover_count_default")]
    #[schemars(range(min = 1, max = 10))]
    pub count: i32,
    /// Length of the rate limit's window, in milliseconds.
    #[serde(default = "failover_within_ms_default")]
    #[schemars(range(min = 1_000, max = 86_400_000))]
    pub within_ms: i64,
}

/// When planned disruptions may happen: rolling updates, and switchovers to the preferred location.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Maintenance {
    /// Maintenance windows. If empty, maintenance may happen at any time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub windows: Vec<MaintenanceWindow>,
}

/// A recurring maintenance window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// Start of the window as a five-field cron expression: minute, hour, day of month, month, day
    /// of week.
    #[schemars(length(min = 9, max = 128))]
    #[x_kube(validation = Rule::new("self.matches('^[^ ]+( [^ ]+){4}$')").message(Message::Expression(
        "'schedule must have five fields separated by single spaces (minute hour day month weekday), such as \"0 3 * * 6\", was \"' + self + '\"'".into()
    )))]
    pub schedule: String,
    /// IANA time zone of the schedule, such as Europe/Berlin.
    #[serde(default = "time_zone_default")]
    #[schemars(length(min = 1, max = 64))]
    #[x_kube(validation = Rule::new("self.matches('^[A-Za-z0-9_+-]+(/[A-Za-z0-9_+-]+)*$')").message(Message::Expression(
        "'timeZone must be an IANA time zone name, such as Europe/Berlin, was \"' + self + '\"'".into()
    )))]
    pub time_zone: String,
    /// Length of the window, in minutes.
    #[schemars(range(min = 1, max = 10_080))]
    pub duration_minutes: i32,
}

/// Who decides to fail over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FailoverMode {
    /// The operator.
    #[default]
    Automatic,
    /// The administrator.
    Manual,
}

/// Failure detection thresholds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.silenceMinMs <= self.silenceMaxMs")
        .field_path(".silenceMinMs")
        .message("silenceMinMs must be at most silenceMaxMs"),
    validation = Rule::new("self.silenceMinMs >= 2 * self.heartbeatIntervalMs")
        .field_path(".silenceMinMs")
        .message("silenceMinMs must be at least twice heartbeatIntervalMs")
)]
pub struct Detection {
    /// Interval between heartbeats among the operator and the nodes, in milliseconds.
    #[serde(default = "heartbeat_interval_ms_default")]
    #[schemars(range(min = 20, max = 5_000))]
    pub heartbeat_interval_ms: i64,
    /// Threshold of the phi accrual failure detector. 8 means one false positive in 10^8 heartbeats
    /// at the observed timing.
    #[serde(default = "phi_default")]
    #[schemars(range(min = 1, max = 16))]
    pub phi: i32,
    /// Minimum time without a heartbeat before a node is suspected, in milliseconds. Must be at
    /// least twice heartbeatIntervalMs and at most silenceMaxMs.
    #[serde(default = "silence_min_ms_default")]
    #[schemars(range(min = 100, max = 60_000))]
    pub silence_min_ms: i64,
    /// Time without a heartbeat after which a node is always suspected, in milliseconds.
    #[serde(default = "silence_max_ms_default")]
    #[schemars(range(min = 200, max = 600_000))]
    pub silence_max_ms: i64,
    /// How long the primary's commit index may stall while writes are waiting before the primary
    /// counts as failed, in milliseconds. Detects a dead or hung disk.
    #[serde(default = "stuck_writes_ms_default")]
    #[schemars(range(min = 500, max = 600_000))]
    pub stuck_writes_ms: i64,
}

/// The persistent volume of each node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)").field_path(".storageClassName").message(
        "storageClassName is immutable: volumes cannot move between storage classes; create a \
         new cluster"
    )
)]
pub struct Storage {
    /// Size of each volume, such as 10Gi; at least 1Gi. Volumes are expanded if the storage class
    /// allows it, and never shrunk.
    #[schemars(schema_with = "crate::schemas::quantity_text")]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Gi')) >= 0").message(Message::Expression(
        "'size must be a quantity of at least 1Gi, such as 10Gi, was \"' + self + '\"'".into()
    )))]
    pub size: Quantity,
    /// Storage class of the volumes. Defaults to the default StorageClass. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the PVCs when the cluster is deleted. Delete: they are deleted too. Retain:
    /// they are kept, and a new cluster with the same name adopts them.
    #[serde(default)]
    pub deletion_policy: Deletion,
}

/// What happens to the PVCs when the cluster is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Deletion {
    /// They are deleted with the cluster.
    #[default]
    Delete,
    /// They are kept.
    Retain,
}

/// Compute resources of each node, as in a container spec.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Resource requests, as in a container spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::quantity_map")]
    pub requests: BTreeMap<String, Quantity>,
    /// Resource limits, as in a container spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::quantity_map")]
    pub limits: BTreeMap<String, Quantity>,
}

/// TLS settings. Traffic between nodes, and between the operator and nodes, always uses mutual TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// TLS mode for clients. Mutual: clients must present a certificate from the cluster's CA
    /// (Secret NAME-client-tls). ServerOnly: TLS without client certificates. Disabled: plaintext.
    #[serde(default)]
    pub client: Client,
}

/// TLS mode for clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Client {
    /// Clients must present a certificate from the cluster's CA.
    #[default]
    Mutual,
    /// TLS without client certificates.
    ServerOnly,
    /// Plaintext.
    Disabled,
}

/// Endpoint selection for the cluster's Services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceOptions {
    /// Includes the synchronous standby in the read-only Service. Off by default so that reads
    /// cannot slow down writes; the Service then falls back to the primary while there is no
    /// replica.
    #[serde(default)]
    pub read_only_from_synchronous: bool,
}

/// The NetworkPolicy for the cluster's pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicyOptions {
    /// Whether the operator manages a NetworkPolicy for the cluster.
    #[serde(default = "network_policy_enabled_default")]
    pub enabled: bool,
    /// Sources allowed to connect as clients. If empty, all sources are allowed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub clients_from: Vec<NetworkSource>,
}

/// A set of pods that may connect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkSource {
    /// Namespace labels to match. If empty, only the cluster's own namespace matches.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub namespace_labels: BTreeMap<String, String>,
    /// Pod labels to match. If empty, every pod in those namespaces matches.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub pod_labels: BTreeMap<String, String>,
}

/// Image pull policy. Defaults to the Kubernetes default for the image's tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ImagePullPolicy {
    /// Pull at every container start.
    Always,
    /// Pull if the image is not on the host.
    IfNotPresent,
    /// Never pull; the image must be on the host.
    Never,
}

/// Extra labels and annotations for the pods. Keys under standby.dev and app.kubernetes.io are
/// reserved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodMetadata {
    /// Labels added to every pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub labels: BTreeMap<String, String>,
    /// Annotations added to every pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::annotation_map")]
    pub annotations: BTreeMap<String, String>,
}

/// Settings of the etcd interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdOptions {
    /// Database size in bytes at which writes are rejected with etcd's NOSPACE error. Must be less
    /// than storage.size. Defaults to (storage.size - 528 MiB) / 2, up to 2 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 16_777_216, max = 1_099_511_627_776_i64))]
    pub quota_backend_bytes: Option<i64>,
    /// History older than this many milliseconds is compacted, like etcd's periodic
    /// auto-compaction. Must be 0 or at least 60000; 0 leaves compaction to clients. If unset,
    /// history is compacted only when the quota is nearly reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_678_400_000_i64))]
    #[x_kube(validation = Rule::new("self == 0 || self >= 60000").message("autoCompactionRetentionMs must be 0, or at least 60000"))]
    pub auto_compaction_retention_ms: Option<i64>,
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

impl Default for FailoverLimit {
    fn default() -> Self {
        Self {
            count: failover_count_default(),
            within_ms: failover_within_ms_default(),
        }
    }
}

impl Default for Detection {
    fn default() -> Self {
        Self {
            heartbeat_interval_ms: heartbeat_interval_ms_default(),
            phi: phi_default(),
            silence_min_ms: silence_min_ms_default(),
            silence_max_ms: silence_max_ms_default(),
            stuck_writes_ms: stuck_writes_ms_default(),
        }
    }
}

impl Default for NetworkPolicyOptions {
    fn default() -> Self {
        Self {
            enabled: network_policy_enabled_default(),
            clients_from: Vec::new(),
        }
    }
}

fn instances_default() -> i32 {
    3
}

fn replace_after_ms_default() -> i64 {
    60_000
}

fn failover_count_default() -> i32 {
    5
}

fn failover_within_ms_default() -> i64 {
    600_000
}

fn time_zone_default() -> String {
    "UTC".into()
}

fn heartbeat_interval_ms_default() -> i64 {
    250
}

fn phi_default() -> i32 {
    8
}

fn silence_min_ms_default() -> i64 {
    1_000
}

fn silence_max_ms_default() -> i64 {
    5_000
}

fn stuck_writes_ms_default() -> i64 {
    3_000
}

fn network_policy_enabled_default() -> bool {
    true
}
