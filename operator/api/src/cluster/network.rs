//! `spec.services`, `spec.relay` and `spec.networkPolicy`.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Resources;

/// The cluster's Services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceOptions {
    /// Counts the synchronous standbys among the read replicas of the Service NAME-ro. Off by
    /// default so that reads cannot slow down writes.
    #[serde(default)]
    pub read_only_from_synchronous: bool,
    /// The Service NAME-rw, which routes to the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_write: Option<ServiceTemplate>,
    /// The Service NAME-ro, which routes to the read replicas. While none is readable, it routes
    /// to the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only: Option<ServiceTemplate>,
    /// The Service NAME-r, which routes to every readable node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read: Option<ServiceTemplate>,
    /// The Service NAME-ha, which routes to followers that forward to the primary. Etcd only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high_availability: Option<ServiceTemplate>,
}

/// The relays behind the Service NAME-relay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Relay {
    /// Where relays run. Host: one on every host. Sidecar: only in pods with the label
    /// standby.dev/relay-for, and NAME-relay leads other pods to the primary. Defaults to Host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RelayMode")]
    pub mode: Option<RelayMode>,
    /// Where NAME-relay leads the clients of a host that has no ready relay. Direct: to a node.
    /// That serves one such host per node with Etcd, and one in all with Zeo.
    /// PreferSameNode: to the primary or another host's relay. That serves any number of hosts, and
    /// needs kube-proxy 1.34 or later. Disabled: nowhere, so they cannot connect. Defaults to
    /// Direct.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RelayFallback")]
    pub fallback: Option<RelayFallback>,
    /// Adds the ports 2385 to 2387, each of which leads to a different node, including the
    /// standby. A client that lists all three fails over without reconnecting, and spreads its
    /// reads. Needs the interface Etcd, and three nodes that can become primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_ports: Option<bool>,
    /// Compute resources of each relay, which are reserved on every host that runs one. They replace
    /// the default requests of 100m of CPU and 8Mi of memory. An amount that podTemplate also sets
    /// is taken from there. Sidecars are not affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// An overlay for the relay's pods, in the form {metadata: {labels, annotations}, spec: POD
    /// SPEC}, for example to set nodeSelector or tolerations. The container is named relay. The
    /// operator refuses unknown fields and those that it owns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schemas::embedded_object")]
    pub pod_template: Option<Value>,
}

/// Where relays run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RelayMode {
    /// On every host, in a DaemonSet.
    #[default]
    Host,
    /// In the clients' pods.
    Sidecar,
}

/// How the clients of a host without a ready relay are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RelayFallback {
    /// Not at all.
    Disabled,
    /// By a node. All other hosts keep their own relay, with any network plugin.
    Direct,
    /// By the primary or another host's relay. A network plugin that ignores this traffic
    /// distribution spreads all clients over all hosts.
    PreferSameNode,
}

/// The type and metadata of one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.nodePort) || self.type != 'ClusterIP'").field_path(".nodePort").message(
        "nodePort needs type NodePort or LoadBalancer"
    ),
    validation = Rule::new("self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))").field_path(".type").message(
        "loadBalancerClass and loadBalancerSourceRanges need type LoadBalancer"
    )
)]
pub struct ServiceTemplate {
    /// Type of the Service. ClusterIP: reachable only inside Kubernetes. NodePort: also on a port
    /// of every host. LoadBalancer: also through a load balancer, which must pass TLS through.
    #[serde(default, rename = "type")]
    pub type_: ServiceType,
    /// Additional labels. The operator's own keys are reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub labels: BTreeMap<String, String>,
    /// Annotations, for example to request an internal load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::annotation_map")]
    pub annotations: BTreeMap<String, String>,
    /// Node port of the Service. Kubernetes allocates one by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
    /// The load balancer implementation. Kubernetes refuses a change while the type is
    /// LoadBalancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// CIDR blocks that the load balancer admits. If empty, it admits all, unless clients need no
    /// credentials: then it admits the blocks in networkPolicy.clientsFrom.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 43)))]
    pub load_balancer_source_ranges: Vec<String>,
}

// The strings are the values of a Service's `spec.type`.
string_enum! {
    /// The type of a Service.
    #[derive(Default, Serialize, Deserialize, JsonSchema)]
    ServiceType {
        /// Reachable only inside the Kubernetes cluster, or through a gateway.
        #[default]
        #[serde(rename = "ClusterIP")]
        ClusterIp = "ClusterIP",
        /// Reachable on a port of every host.
        NodePort = "NodePort",
        /// Reachable through a load balancer.
        LoadBalancer = "LoadBalancer",
    }
}

/// The NetworkPolicy for the cluster's pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "NetworkPolicyOptions::default")]
pub struct NetworkPolicyOptions {
    /// Whether the operator manages a NetworkPolicy for the cluster.
    pub enabled: bool,
    /// Sources allowed to connect as clients. If empty, all are allowed where clients need a
    /// certificate or a password. Otherwise only the cluster's own namespace is.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub clients_from: Vec<NetworkSource>,
    /// Allows the egress that nodes need, and thereby denies all other egress. For namespaces that
    /// deny egress by default. If false, the policy does not restrict egress.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub egress: bool,
}

/// A set of pods, or of addresses, that may connect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.cidr) || !(has(self.namespaceLabels) || has(self.podLabels))").field_path(".cidr").message(
        "cidr and labels cannot be combined: list them as two sources"
    )
)]
pub struct NetworkSource {
    /// A CIDR block outside the pods' network, such as 10.1.0.0/16. It must cover the address that
    /// the nodes see. If clients need credentials, that is often a host's behind a NodePort or a load
    /// balancer. If they need none, it is their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 43))]
    pub cidr: Option<String>,
    /// Namespace labels to match. If empty, only the cluster's own namespace matches.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub namespace_labels: BTreeMap<String, String>,
    /// Pod labels to match. If empty, every pod in those namespaces matches.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schemas::label_map")]
    pub pod_labels: BTreeMap<String, String>,
}

impl Default for NetworkPolicyOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            clients_from: Vec::new(),
            egress: false,
        }
    }
}
