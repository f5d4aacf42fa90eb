//! The `StandbyCluster` resource and its spec.
//!
//! The API server applies the defaults, which are part of the API, and enforces as CEL every rule
//! that needs only the object and its previous version. The operator checks the rest.
//!
//! Validation messages quote the rejected value only if it is a string: CEL cannot bound the length
//! of a formatted number, so such a message would exceed the cost limit.

#![allow(
    clippy::duplicated_attributes,
    reason = "printer columns of the same type are not duplicates"
)]

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    Deletion, Durability, EtcdOptions, Failover, ImagePullPolicy, Interface, Maintenance, Metadata,
    NetworkPolicyOptions, Reads, Relay, Resources, ServiceOptions, Tls,
};
use crate::backup::{Backup, Bootstrap};
use crate::group::ReplicaGroup;
use crate::placement::Placement;
use crate::scrub::Scrub;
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
    printcolumn(
        name = "Backed-Up",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"BackedUp\")].status",
        description = "Whether writes reach the archive. Empty without spec.backup"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("!has(oldSelf.spec.bootstrap) || has(self.spec.bootstrap) || (has(oldSelf.status) && (has(oldSelf.status.mirror) ? oldSelf.status.mirror.phase == 'Finished' : has(oldSelf.status.epoch) && !(has(oldSelf.spec.bootstrap.etcd) && oldSelf.spec.bootstrap.etcd.follow)))").field_path(".spec.bootstrap").message(
        "bootstrap can be removed only once the cluster has started, and with follow after its cutover"
    ),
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
    validation = Rule::new("self.synchronousStandbys == 1 || self.instances > self.synchronousStandbys || (has(self.replicaGroups) && self.instances + self.replicaGroups.map(g, g.promotion == 'Candidate' ? g.instances : 0).sum() > self.synchronousStandbys)").field_path(".synchronousStandbys").message(
        "synchronousStandbys: 2 needs at least 3 nodes that may take over: instances plus the instances of all Candidate groups"
    ),
    validation = Rule::new("!has(self.etcd) || !has(self.etcd.quotaBackendBytes) || !isQuantity(self.storage.size) || !quantity(self.storage.size).isInteger() || quantity(self.storage.size).asInteger() > self.etcd.quotaBackendBytes").field_path(".etcd.quotaBackendBytes").message(Message::Expression(
        "'etcd.quotaBackendBytes must be less than storage.size (' + self.storage.size + ')'".into()
    )),
    validation = Rule::new("!has(self.etcd) || !has(self.etcd.quota) || !isQuantity(self.etcd.quota) || !isQuantity(self.storage.size) || quantity(self.etcd.quota).compareTo(quantity(self.storage.size)) < 0").field_path(".etcd.quota").message(Message::Expression(
        "'etcd.quota must be less than storage.size (' + self.storage.size + ')'".into()
    )),
    validation = Rule::new("self.interface == 'Etcd' || !has(self.etcd) || !(has(self.etcd.quota) || has(self.etcd.quotaBackendBytes) || has(self.etcd.autoCompactionRetention) || has(self.etcd.autoCompactionRetentionMs) || has(self.etcd.autoCompactionRevisions) || has(self.etcd.maxRequestSize) || has(self.etcd.maxTxnOps) || has(self.etcd.auth) || has(self.etcd.users))").field_path(".etcd").message(
        "the fields of etcd need interface: Etcd"
    ),
    validation = Rule::new("!has(self.etcd) || !has(self.etcd.users) || self.etcd.users.size() == 0 || self.tls.client == 'Mutual'").field_path(".etcd.users").message(
        "etcd.users needs tls.client: Mutual, because a certificate identifies each user"
    ),
    validation = Rule::new("self.interface == 'Zeo' || !has(self.zeo)").field_path(".zeo").message(
        "zeo needs interface: Zeo"
    ),
    validation = Rule::new("self.interface == 'Zeo' || !has(self.replicaGroups) || self.replicaGroups.all(g, !has(g.recovery))").field_path(".replicaGroups").message(
        "recovery needs interface: Zeo"
    ),
    validation = Rule::new("!has(self.bootstrap) || (has(oldSelf.bootstrap) && self.bootstrap == oldSelf.bootstrap)").field_path(".bootstrap").message(
        "bootstrap is immutable: create a new cluster"
    ),
    validation = Rule::new("!has(self.replicaGroups) || self.instances + self.replicaGroups.map(g, g.promotion == 'Candidate' ? g.instances : 0).sum() <= 9").field_path(".replicaGroups").message(
        "at most 9 nodes may take over: instances plus the instances of all Candidate groups"
    ),
    validation = Rule::new("!has(self.replicaGroups) || self.instances + self.replicaGroups.map(g, g.instances).sum() <= 30").field_path(".replicaGroups").message(
        "a cluster has at most 30 nodes: instances plus the instances of all groups"
    ),
    validation = Rule::new(exposed_services_list_sources()).optional_old_self(true).field_path(".services").message(
        "clients need neither a certificate nor a password, so a NodePort or LoadBalancer Service must list its sources: set networkPolicy.clientsFrom, such as [{cidr: 10.1.0.0/16}], or without a policy the Service's loadBalancerSourceRanges"
    )
)]
pub struct StandbyClusterSpec {
    /// The client protocol. Etcd: etcd v3. Zeo: ZEO 5, for ZODB applications. Immutable.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message("interface is immutable: create a new cluster"))]
    pub interface: Interface,
    /// Number of nodes. Each holds a full copy: one primary, its synchronous standbys, and the
    /// rest are read replicas. 1 requires durability Available.
    #[serde(default = "instances_default")]
    #[schemars(range(min = 1, max = 9))]
    #[x_kube(validation = Rule::new("self != 0").message(
        "instances must be at least 1, was 0: to stop all nodes and keep the data, set spec.hibernated, or run `kubectl standby hibernate`"
    ))]
    pub instances: i32,
    /// Number of standbys that confirm each write: 1 or 2. With 2, losing any two nodes at once
    /// loses no write; it needs 3 nodes, or 4 to keep writing afterwards. While only one standby is
    /// available, writes continue and the cluster is not Ready.
    #[serde(default = "synchronous_standbys_default")]
    #[schemars(range(min = 1, max = 2))]
    pub synchronous_standbys: i32,
    /// What happens to writes when there is no synchronous standby. Strict: they wait until another
    /// node is in sync. Available: the primary may acknowledge them alone.
    #[serde(default)]
    pub durability: Durability,
    /// How the primary verifies its role before a linearizable read. Confirmed: with a round trip to
    /// the synchronous standby, which concurrent reads share. Leased: a confirmation is valid for
    /// 0.3 s. A failover then waits that long, and a pause that stops the clocks can cause stale reads.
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
    /// Makes the API server refuse to delete this cluster or its namespace. If the cluster is deleted
    /// anyway, as with its CRD, the PVCs and the CAs are kept for a new cluster with the same name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletion_protection: bool,
    /// The persistent volume of each node.
    pub storage: Storage,
    /// Raises the format level to this. 1 to 5 all mean 5, which every cluster has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 5))]
    pub format_level: Option<i32>,
    /// Background verification of every copy.
    #[serde(default)]
    pub scrub: Scrub,
    /// Compute resources of each node. A node sizes its caches and its guards against overload from
    /// the memory limit. An amount that is not named follows from the others or the default. With {},
    /// pods get the operator's default requests, and no limit.
    #[serde(default = "Resources::of_node")]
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
    /// The cluster's Services.
    #[serde(default)]
    pub services: ServiceOptions,
    /// Creates the Service NAME-relay. A relay on the client's host moves it to a new primary,
    /// whatever its settings. {} is recommended, and runs a small pod on every host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<Relay>,
    /// Continuous backup to object storage or a PVC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<Backup>>,

    /// Starts the cluster from a backup, a snapshot or a running etcd instead of empty. It can only be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Box<Bootstrap>>,

    /// The NetworkPolicy for the cluster's pods.
    #[serde(default)]
    pub network_policy: NetworkPolicyOptions,
    /// Container image of the nodes. Defaults to the node image configured in the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// When the image is pulled. Always: at every container start. IfNotPresent: if the host lacks
    /// it. Never: it must be on the host already. Defaults to the Kubernetes default for the
    /// image's tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ImagePullPolicy")]
    pub image_pull_policy: Option<ImagePullPolicy>,
    /// Names of Secrets with credentials for pulling the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 253)))]
    pub image_pull_secrets: Vec<String>,
    /// Labels and annotations for every object of the cluster, including pods, PVCs and Secrets. A
    /// change restarts no node. The operator's own keys are reserved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_metadata: Option<Box<Metadata>>,
    /// Labels and annotations for the pods, which override inheritedMetadata. A change replaces the
    /// pods. The operator's own keys are reserved.
    #[serde(default)]
    pub pod_metadata: Metadata,
    /// An overlay for the pods, in the form {spec: POD SPEC}. Lists are merged as in a strategic
    /// merge patch, and the node's container is named node. The operator refuses unknown fields and
    /// those that it owns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schemas::embedded_object")]
    pub pod_template: Option<Value>,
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
    ///
    /// # Panics
    ///
    /// If a field other than `storage.size` has no default.
    #[must_use]
    pub fn for_unread() -> Self {
        let manifest = json!({"storage": {"size": "1Gi", "deletionPolicy": "Retain"}});
        serde_json::from_value(manifest).expect("every other field has a default")
    }
}

/// The persistent volume of each node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.maxSize) || !isQuantity(self.maxSize) || !isQuantity(self.size) || quantity(self.maxSize).compareTo(quantity(self.size)) >= 0").field_path(".maxSize").message(Message::Expression(
        "'maxSize must be at least size (' + self.size + ')'".into()
    ))
)]
pub struct Storage {
    /// Size of each volume, such as 10Gi; at least 1Gi. Volumes are expanded if the storage class
    /// allows it, and never shrunk.
    #[schemars(schema_with = "crate::schemas::quantity_text")]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).compareTo(quantity('1Gi')) >= 0").message(Message::Expression(
        "'size must be a quantity of at least 1Gi, such as 10Gi, was \"' + self + '\"'".into()
    )))]
    pub size: Quantity,
    /// Lets the operator expand the volumes up to this size, by half each time that one is 80 %
    /// full. The storage class must allow expansion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schemas::quantity_text")]
    #[x_kube(validation = Rule::new("isQuantity(self)").message(Message::Expression(
        "'maxSize must be a quantity, such as 100Gi, was \"' + self + '\"'".into()
    )))]
    pub max_size: Option<Quantity>,
    /// Storage class of the volumes. Defaults to the default StorageClass. Naming another class
    /// replaces the volumes one at a time. Removing the field keeps them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the PVCs and the CAs when the cluster is deleted. Retain: they are kept, and
    /// a new cluster with the same name adopts them. Delete: they are deleted too. The PVC of a node
    /// that is removed from a running cluster is deleted in either case.
    #[serde(default)]
    pub deletion_policy: Deletion,
    /// Lets the cluster hibernate although its volumes are on the local disks of cloud hosts. Set it
    /// only if no autoscaler removes those hosts once they are idle, because the data goes with them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hibernate_on_local_disks: bool,
}

/// The CEL rule that no Service offers the data to everyone outside Kubernetes without credentials.
///
/// A cluster that already broke it may still be written, or its status would freeze on Kubernetes
/// before 1.33. Its `NetworkPolicy` keeps outsiders from it.
fn exposed_services_list_sources() -> String {
    let holds_for = |spec: &str| {
        // Behind a load balancer, a policy sees the address of any host, so the ranges cannot serve as
        // its sources.
        let is_restricted = |service: &str| {
            format!(
                "(!has({service}) || {service}.type == 'ClusterIP' || (!{spec}.networkPolicy.enabled && \
                 has({service}.loadBalancerSourceRanges) && {service}.loadBalancerSourceRanges.size() > 0))"
            )
        };
        let own = ["readWrite", "readOnly", "read", "highAvailability"]
            .map(|name| is_restricted(&format!("{spec}.services.{name}")))
            .join(" && ");
        let of_group = is_restricted("g.service");
        format!(
            "{spec}.tls.client == 'Mutual' || (has({spec}.etcd) && has({spec}.etcd.auth)) || \
             ({spec}.networkPolicy.enabled && has({spec}.networkPolicy.clientsFrom) && {spec}.networkPolicy.clientsFrom.size() > 0) || \
             ({own} && (!has({spec}.replicaGroups) || {spec}.replicaGroups.all(g, {of_group})))"
        )
    };
    let (new, old) = (holds_for("self"), holds_for("oldSelf.value()"));
    format!("{new} || (oldSelf.hasValue() && !({old}))")
}

fn instances_default() -> i32 {
    3
}

fn synchronous_standbys_default() -> i32 {
    1
}
