//! The parts of a `StandbyCluster` that the planner needs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use standby_api::profile::Profile;
use standby_api::{Client, Durability, FailoverMode, Interface, StandbyCluster};
use standby_core::detect::Thresholds;
use standby_core::{ClusterId, Micros};

use super::balance::{BalanceFacts, RoleCount};
use super::kubernetes::PodFacts;
use super::relay::RelayFacts;
use super::start::StartFacts;
use crate::resources::pod::eviction::tolerates_karpenter;
use crate::resources::{meta, pod};
use crate::spec::groups::member_of;
use crate::spec::policy::Policy;
use crate::spec::requests::Requests;
use crate::spec::sites::Sites;
use crate::spec::users::Users;
use crate::spec::validate::{TrialState, ValidatedCluster};
use crate::spec::withdrawals::Declarations;

/// The desired state of a cluster.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct ClusterFacts {
    /// The name of the `StandbyCluster`.
    pub name: String,
    /// The namespace of the `StandbyCluster`.
    pub namespace: String,
    /// The cluster ID stored on the volumes.
    pub id: ClusterId,
    /// The object's `metadata.generation`.
    pub generation: i64,
    /// The names of the pods that should exist and may take over: the cluster's own in ordinal
    /// order, then those of `Candidate` groups.
    pub wanted: Vec<String>,
    /// The replica groups. A replica cluster's own nodes are the group [`GroupName::Own`].
    pub groups: Vec<GroupFacts>,
    /// The cluster's part in replication between sites.
    pub sites: Sites,
    /// `spec.backup` is set, so the nodes feed an archiver.
    pub is_archived: bool,
    /// What decides which data the cluster starts with.
    pub start: StartFacts,
    /// Set if the spec has a relay.
    pub relay: Option<RelayFacts>,
    /// Where the other clusters have their roles.
    pub balance: BalanceFacts,
    /// The node whose missing pod the API server keeps refusing.
    pub refused_pod: Option<String>,
    /// The cluster is being deleted.
    pub deleting: bool,
    /// `storage.deletionPolicy: Retain`: volumes outlive the cluster.
    pub retain_volumes: bool,
    /// `spec.deletionProtection`: volumes outlive the cluster under either policy.
    pub protected: bool,
    /// `durability: Available`: the primary may acknowledge writes alone when no standby is left
    /// (V7).
    pub may_go_alone: bool,
    /// `failover.mode: Automatic`.
    pub automatic: bool,
    /// The number of synchronous standbys to aim for. Writes need only one.
    pub synchronous_standbys: usize,
    /// `failover.replaceSlowNodes`.
    pub replace_slow_nodes: bool,
    /// The failure detector's thresholds.
    pub thresholds: Thresholds,
    /// How long a pod's host may be down before the pod is replaced.
    pub replace_after: Micros,
    /// How long writes may wait before the write path counts as stuck.
    pub stuck_write_timeout: Micros,
    /// User requests from annotations.
    pub requests: Requests,
    /// Placement preferences, maintenance windows and the failover rate limit.
    pub policy: Policy,
    /// `spec.hibernated`: no pods should run.
    pub hibernated: bool,
    /// A view was recorded for this object at some time, or that cannot be ruled out.
    pub had_view: bool,
    /// What pods and PVCs should match.
    pub desired: DesiredResources,
}

/// Identifies nodes that are planned together.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupName {
    /// The cluster's own nodes. They form a group only in a replica cluster.
    #[default]
    Own,
    /// A current or former entry of `spec.replicaGroups`.
    Named(String),
}

impl GroupName {
    /// The name in `spec.replicaGroups`.
    #[must_use]
    pub fn in_spec(&self) -> Option<&str> {
        match self {
            Self::Own => None,
            Self::Named(name) => Some(name),
        }
    }
}

/// What messages call the group.
impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own => f.write_str("the replica cluster"),
            Self::Named(name) => write!(f, "group {name}"),
        }
    }
}

/// The desired state of a replica group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFacts {
    /// The group's name.
    pub name: GroupName,
    /// Its nodes never take over (V12).
    pub never_promoted: bool,
    /// The names of the pods that should exist, in ordinal order.
    pub members: Vec<String>,
    /// What its pods and PVCs should match.
    pub desired: DesiredResources,
}

/// What pods and PVCs should match under the current spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredResources {
    /// Hash of the spec fields that affect pods (annotation `standby.dev/built-from`).
    pub built_from: String,
    /// Where the trial of that spec stands.
    pub trial: TrialState,
    /// Pods of the current spec tolerate Karpenter's taint.
    pub tolerates_karpenter: bool,
    /// Those of the last healthy spec do, and the current spec, which has not failed, corrects that.
    pub drops_karpenter_toleration: bool,
    /// What limits the data of a node.
    pub limits: Limits,
    /// The same for the earlier specs that are known, by their hash.
    pub earlier_limits: BTreeMap<String, Limits>,
    /// The requested volume size.
    pub storage_bytes: u64,
    /// The size up to which volumes grow as they fill, if they do.
    pub storage_max_bytes: Option<u64>,
    /// The storage class, if the spec names one.
    pub storage_class: Option<String>,
    /// Whether that class exists. `None` until it has been read.
    pub storage_class_exists: Option<bool>,
    /// The interface that nodes serve and volumes hold.
    pub interface: Interface,
    /// `spec.formatLevel`, or zero if that is unset.
    pub format_level: u32,
    /// `spec.etcd.users`, if that is set.
    pub users: Option<Arc<Users>>,
    /// The users of the latest spec, whether or not that is valid.
    pub declarations: Option<Arc<Declarations>>,
    /// Some pods may ask their clients for no certificate.
    pub lacks_mutual_tls: bool,
}

/// The limits that a pod spec sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// etcd's quota in bytes, unless it follows the size of the volume.
    pub quota: Option<u64>,
    /// The quota of each etcd tenant in bytes.
    pub tenant_quota: Option<u64>,
    /// The memory limit in bytes. A node may have, and report, a lower one.
    pub memory: Option<u64>,
}

impl Limits {
    fn of(cluster: &ValidatedCluster) -> Self {
        let memory = cluster.pod.resources.limits.get("memory");
        Self {
            quota: cluster.pod.interface_options.quota_bytes,
            tenant_quota: cluster.pod.interface_options.tenant_quota_bytes,
            memory: memory.and_then(crate::spec::quantity::whole),
        }
    }
}

impl DesiredResources {
    /// The users that nodes may apply. Without certificates, enabling auth would lock out every client.
    pub(crate) fn users_to_apply(&self) -> Option<&Arc<Users>> {
        let users = self.users.as_ref();
        users.filter(|users| users.list.is_empty() || !self.lacks_mutual_tls)
    }

    fn set_pod_specs(&mut self, cluster: &ValidatedCluster) {
        self.built_from = pod::built_from(cluster);
        let history = &cluster.history;
        self.trial.clone_from(&history.trial);
        let fallback = history.last_healthy.as_deref();
        self.tolerates_karpenter = tolerates_karpenter(&cluster.pod.placement.tolerations);
        self.drops_karpenter_toleration = fallback
            .is_some_and(|spec| tolerates_karpenter(&spec.pod.placement.tolerations))
            && !self.tolerates_karpenter
            && !self.trial.is_rolled_back();
        self.limits = Limits::of(cluster);
        let mut specs = cluster.specs_in_use();
        self.lacks_mutual_tls = specs.any(|spec| spec.pod.tls.client != Client::Mutual);
        let earlier = history.last_healthy.iter().chain(&history.previous);
        self.earlier_limits = earlier
            .map(|spec| (pod::built_from(spec), Limits::of(spec)))
            .collect();
    }
}

impl ClusterFacts {
    /// The properties of the cluster's interface.
    pub(crate) fn profile(&self) -> &'static Profile {
        self.desired.interface.profile()
    }

    /// Every node in the spec, whether or not it exists now.
    pub(crate) fn specified_nodes(&self) -> impl Iterator<Item = &String> {
        let groups = self.groups.iter().filter(|group| group.never_promoted);
        let members = groups.flat_map(|group| &group.members);
        self.wanted.iter().chain(members)
    }

    /// The group that the pod name `node` implies.
    #[must_use]
    pub fn group_name_of(&self, node: &str) -> GroupName {
        member_of(&self.name, node).map_or(GroupName::Own, |(group, _)| {
            GroupName::Named(group.to_owned())
        })
    }

    /// The last criterion for making `node` the primary. Lower is better. A group may be far from the
    /// clients, so its members come last however empty their hosts are.
    pub(crate) fn primary_crowding(&self, node: &str) -> (GroupName, Option<RoleCount>) {
        (
            self.group_name_of(node),
            self.balance.primaries.get(node).copied(),
        )
    }

    /// Like [`Self::primary_crowding`], for a synchronous standby.
    pub(crate) fn standby_crowding(&self, node: &str) -> (GroupName, Option<RoleCount>) {
        (
            self.group_name_of(node),
            self.balance.standbys.get(node).copied(),
        )
    }

    /// Takes the pod hashes from `cluster`, whose history has changed.
    pub(crate) fn update_pod_specs(&mut self, cluster: &ValidatedCluster) {
        self.desired.set_pod_specs(cluster);
        for group in &mut self.groups {
            let spec = group
                .name
                .in_spec()
                .and_then(|name| cluster.find_group(name));
            group.desired.set_pod_specs(spec.unwrap_or(cluster));
        }
    }

    /// Whether `pod` has the current spec of `node`.
    pub(crate) fn is_current(&self, node: &str, pod: &PodFacts) -> bool {
        pod.built_from.as_ref() == Some(&self.desired_for(node).built_from)
    }

    /// What the pod and PVC of `node` should match.
    #[must_use]
    pub fn desired_for(&self, node: &str) -> &DesiredResources {
        let name = self.group_name_of(node);
        let group = self.groups.iter().find(|group| group.name == name);
        group.map_or(&self.desired, |group| &group.desired)
    }
}

/// Combines `cluster`, the last valid spec, with the current metadata and status of `object`.
#[must_use]
pub fn cluster_facts(cluster: &ValidatedCluster, object: &StandbyCluster) -> ClusterFacts {
    let requests = object.metadata.annotations.as_ref().map(Requests::read);
    let all = || [cluster].into_iter().chain(&cluster.groups);
    let is_group = |spec: &&ValidatedCluster| spec.group.is_some() || spec.never_promoted;
    ClusterFacts {
        name: cluster.name.clone(),
        namespace: cluster.namespace.clone(),
        id: cluster.id.clone(),
        // An invalid spec counts as observed too.
        generation: object.metadata.generation.unwrap_or_default(),
        wanted: all()
            .filter(|spec| !spec.never_promoted)
            .flat_map(pod_names)
            .collect(),
        groups: all().filter(is_group).map(group_facts).collect(),
        sites: cluster.sites.clone(),
        is_archived: cluster.backups.archive.is_some(),
        start: StartFacts::new(cluster, object),
        relay: cluster.relay.as_ref().map(|relay| RelayFacts {
            routing: relay.routing,
            has_member_ports: relay.has_member_ports,
            restricts_clients: !cluster.client_sources().is_empty(),
            ..RelayFacts::default()
        }),
        balance: BalanceFacts::default(),
        refused_pod: None,
        deleting: object.metadata.deletion_timestamp.is_some(),
        retain_volumes: cluster.storage.retain,
        protected: cluster.protected,
        may_go_alone: cluster.durability == Durability::Available,
        automatic: cluster.failover_mode == FailoverMode::Automatic,
        synchronous_standbys: cluster.synchronous_standbys,
        replace_slow_nodes: cluster.replace_slow_nodes,
        thresholds: cluster.detection.thresholds,
        replace_after: cluster.replace_after,
        stuck_write_timeout: cluster.detection.stuck_writes,
        requests: requests.unwrap_or_default(),
        policy: cluster.policy.clone(),
        hibernated: cluster.hibernated,
        // The status keeps the epoch after the view object is lost.
        had_view: object
            .status
            .as_ref()
            .is_none_or(|status| status.epoch.is_some()),
        desired: desired(cluster),
    }
}

fn group_facts(group: &ValidatedCluster) -> GroupFacts {
    GroupFacts {
        name: group.group.clone().map_or(GroupName::Own, GroupName::Named),
        never_promoted: group.never_promoted,
        members: pod_names(group),
        desired: desired(group),
    }
}

fn desired(cluster: &ValidatedCluster) -> DesiredResources {
    let mut desired = DesiredResources {
        storage_bytes: cluster.storage.size_bytes,
        storage_max_bytes: cluster.storage.max_bytes,
        storage_class: cluster.storage.storage_class_name.clone(),
        storage_class_exists: None,
        interface: cluster.interface,
        format_level: cluster.format_level,
        users: cluster.users.clone(),
        declarations: cluster.declarations.clone(),
        ..DesiredResources::default()
    };
    desired.set_pod_specs(cluster);
    desired
}

fn pod_names(cluster: &ValidatedCluster) -> Vec<String> {
    let prefix = cluster.prefix();
    (1_u32..)
        .take(cluster.instances)
        .map(|ordinal| meta::pod_name(&prefix, ordinal))
        .collect()
}

#[cfg(test)]
mod tests;
