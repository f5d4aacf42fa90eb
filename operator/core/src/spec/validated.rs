//! The validated form of a `StandbyCluster`, and the operator's settings that complete it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_api::profile::Profile;
use standby_api::{
    Durability, FailoverMode, Interface, Metadata, NetworkPolicyOptions, Resources, ServiceOptions,
};
use standby_core::detect::Thresholds;
use standby_core::{ClusterId, Micros};

use super::backup::Backups;
use super::certificates::Certificates;
use super::groups;
use super::pod_settings::PodSettings;
use super::policy::Policy;
use super::relay::Relay;
use super::scrub::ScrubSettings;
use super::sites::Sites;
use super::users::{UserSecret, Users};
use super::withdrawals::Declarations;

/// The operator settings that affect generated objects.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    /// The node image for clusters that do not specify one.
    pub node_image: String,
    /// The only CPU architecture that `node_image` is built for, if pods must select it.
    pub node_architecture: Option<String>,
    /// The operator's namespace. Control ports accept connections only from there.
    pub operator_namespace: String,
    /// The operator's version, for labels.
    pub version: String,
    /// The DNS domain of the Kubernetes cluster, if it is not `cluster.local`.
    pub cluster_domain: Option<String>,
    /// The requests of nodes whose spec has no `resources`.
    pub default_requests: BTreeMap<String, Quantity>,
    /// How much longer than usual a change to a Service may take to reach every host.
    pub service_delay: Duration,
    /// How many clusters may take a new `node_image` at once. Zero means any number.
    pub rollout_max_concurrent: usize,
    /// How long a cluster must stay `Ready` with a new `node_image` before others rely on that.
    pub rollout_soak: Micros,
}

/// How the current pod spec relates to earlier ones. `rules/rollout/trial.rs` explains the terms.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodHistory {
    /// Where the trial of the current spec stands.
    pub trial: TrialState,
    /// The last healthy spec, if it differs from the current one.
    pub last_healthy: Option<Box<ValidatedCluster>>,
    /// The spec before the last healthy one, until the rolling update is over.
    pub previous: Option<Box<ValidatedCluster>>,
    /// Some pod needs no credentials. Its spec may be none of these, if the user has taken that back.
    pub has_open_pod: bool,
}

/// Where the trial of the current pod spec stands. `reconciler/trial.rs` has the transitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TrialState {
    /// There is no other spec to fall back to.
    #[default]
    Over,
    /// The spec is not proved yet.
    Running {
        /// The hash of the last healthy spec.
        fallback: String,
    },
    /// A pod of the spec has failed, and got the last healthy spec back.
    RolledBack {
        /// The hash of the last healthy spec.
        fallback: String,
        /// The node of that pod, if the spec had worked on another.
        node: Option<String>,
    },
    /// The spec is proved, but a failure on a later node would restore the previous one.
    Passed,
}

impl TrialState {
    /// The hash of the last healthy spec, if that is not the current one.
    #[must_use]
    pub fn fallback(&self) -> Option<&String> {
        match self {
            Self::Running { fallback } | Self::RolledBack { fallback, .. } => Some(fallback),
            Self::Over | Self::Passed => None,
        }
    }

    /// Whether the spec has failed its trial.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        matches!(self, Self::RolledBack { .. })
    }

    /// The node of a reopened trial.
    #[must_use]
    pub fn failed_node(&self) -> Option<&String> {
        match self {
            Self::RolledBack { node, .. } => node.as_ref(),
            _ => None,
        }
    }
}

/// A cluster whose spec has passed validation, or one of its replica groups.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct ValidatedCluster {
    /// The cluster's name.
    pub name: String,
    /// The cluster's namespace.
    pub namespace: String,
    /// The UID of the resource, for owner references.
    pub uid: String,
    /// The cluster ID stored on its volumes (V10).
    pub id: ClusterId,
    /// The `metadata.generation` that was validated.
    pub generation: i64,
    /// The protocol that clients speak.
    pub interface: Interface,
    /// The replica group that this value describes, or `None` for the cluster itself.
    pub group: Option<String>,
    /// The nodes never take over (V12).
    pub never_promoted: bool,
    /// The replica groups, each with the cluster's settings except for those it overrides.
    pub groups: Vec<ValidatedCluster>,
    /// The cluster's part in replication between sites.
    pub sites: Sites,
    /// The backups, and the data that the cluster starts with.
    pub backups: Backups,
    /// The number of nodes, without those of `groups`.
    pub instances: usize,
    /// The number of synchronous standbys to aim for.
    pub synchronous_standbys: usize,
    /// Whether roles move away from slow nodes.
    pub replace_slow_nodes: bool,
    /// How often and how fast nodes verify their data.
    pub scrub: ScrubSettings,
    /// Whether writes wait when no synchronous standby is left (V7).
    pub durability: Durability,
    /// Whether failover is automatic or manual.
    pub failover_mode: FailoverMode,
    /// The failure detection thresholds.
    pub detection: ValidatedDetection,
    /// How long to wait before replacing a node whose host or volume is gone.
    pub replace_after: Micros,
    /// The preferred placement of the primary, the failover limit and the maintenance windows.
    pub policy: Policy,
    /// The settings of the data volumes.
    pub storage: ValidatedStorage,
    /// What pods are built from.
    pub pod: PodSettings,
    /// The requests of a node if `pod.resources` is empty. They are not part of the pod hash.
    pub default_requests: BTreeMap<String, Quantity>,
    /// See [`Settings::service_delay`]. It is not part of the pod hash.
    pub service_delay: Duration,
    /// The additional names in server certificates.
    pub certificates: Certificates,
    /// `spec.etcd.users`, if that is set.
    pub users: Option<Arc<Users>>,
    /// The users of the latest spec, which may be a later one. `None` with ZEO, or if no spec was readable.
    pub declarations: Option<Arc<Declarations>>,
    /// The labels and annotations of every object. They are not part of the pod hash.
    pub inherited: Metadata,
    /// The type, metadata and routing of the Services.
    pub services: ServiceOptions,
    /// The per-host relay, if the spec asks for it.
    pub relay: Option<Box<Relay>>,
    /// The settings of the `NetworkPolicy`, or `None` if it is disabled.
    pub network_policy: Option<NetworkPolicyOptions>,
    /// The earlier pod specs, which stay in use until a node is healthy with this spec.
    pub history: PodHistory,
    /// Whether the cluster is hibernated, and so runs no pods.
    pub hibernated: bool,
    /// `spec.deletionProtection`: the PVCs and the CAs have no owner, and so outlive the cluster.
    pub protected: bool,
    /// `spec.formatLevel`, or zero if that is unset.
    pub format_level: u32,
    /// The namespace the operator runs in.
    pub operator_namespace: String,
    /// The operator's version.
    pub version: String,
}

impl ValidatedCluster {
    /// Whether the pods have kept `resources` that name no CPU. Kubernetes takes a missing request from
    /// the limit.
    #[must_use]
    pub fn lacks_cpu_request(&self) -> bool {
        let Resources { requests, limits } = &self.pod.resources;
        self.pod.resources != Resources::default()
            && !requests.contains_key("cpu")
            && !limits.contains_key("cpu")
    }

    /// The properties of the cluster's interface.
    #[must_use]
    pub fn profile(&self) -> &'static Profile {
        self.interface.profile()
    }

    /// The Secrets of the declared users.
    #[must_use]
    pub fn user_secrets(&self) -> &[UserSecret] {
        self.users.as_ref().map_or(&[], |users| &users.secrets)
    }

    /// The replica group with this name.
    #[must_use]
    pub fn find_group(&self, name: &str) -> Option<&Self> {
        let mut all = self.groups.iter();
        all.find(|group| group.group.as_deref() == Some(name))
    }

    /// The settings of the node `name`: those of its group, or else the cluster's.
    #[must_use]
    pub fn for_node(&self, name: &str) -> &Self {
        let member = groups::member_of(&self.name, name);
        let group = member.and_then(|(group, _)| self.find_group(group));
        group.unwrap_or(self)
    }

    /// What the names of the pods, PVCs and Services start with.
    #[must_use]
    pub fn prefix(&self) -> String {
        match &self.group {
            Some(group) => groups::prefix(&self.name, group),
            None => self.name.clone(),
        }
    }

    /// Whether the PVCs and the CAs outlive the cluster. Protection implies that, because deleting
    /// the CRD deletes a cluster without asking the admission policies.
    #[must_use]
    pub fn retains(&self) -> bool {
        self.storage.retain || self.protected
    }

    /// Whether any node replicates through the feed port.
    #[must_use]
    pub fn serves_feed(&self) -> bool {
        self.never_promoted
            || self.needs_feed_ca()
            || self.groups.iter().any(|group| group.never_promoted)
    }

    /// Whether the feed has subscribers with certificates of the feed CA: sites or the archiver.
    #[must_use]
    pub fn needs_feed_ca(&self) -> bool {
        self.sites.feed.is_some() || self.backups.archive.is_some()
    }
}

/// The failure detection thresholds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ValidatedDetection {
    /// The interval between heartbeats.
    pub heartbeat_interval: Micros,
    /// When a silent node counts as failed.
    pub thresholds: Thresholds,
    /// A disk counts as failed once writes have been stalled for this long.
    pub stuck_writes: Micros,
}

/// The settings of the data volumes.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedStorage {
    /// The size as written in the spec.
    pub size: Quantity,
    /// The size in bytes.
    pub size_bytes: u64,
    /// The size up to which volumes grow as they fill, if they do.
    pub max_bytes: Option<u64>,
    /// The storage class, if not the default one.
    pub storage_class_name: Option<String>,
    /// Whether the volumes outlive the cluster.
    pub retain: bool,
    /// Whether the cluster may hibernate on the local disks of cloud hosts.
    pub hibernate_on_local_disks: bool,
}
