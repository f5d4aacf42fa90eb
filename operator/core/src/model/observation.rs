//! A snapshot of everything that the operator knows about one cluster.

use std::collections::BTreeMap;

use jiff::Timestamp;
use standby_api::DataLoss;
use standby_core::detect::Loss;
use standby_core::{Micros, NodeId, View};

use super::cluster::{ClusterFacts, DesiredResources, GroupFacts, GroupName};
use super::feed::Subscription;
use super::kubernetes::{HeldByFinalizers, HostFacts, PodFacts, PvcFacts};
use super::report::{NodeReport, NodeRole};
use super::scrub_report::ScrubReport;
use crate::limits;
use crate::resources::backup::Task;

/// The state of the view object in the API server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Recorded {
    /// The object has not been read yet, or the API server is not responding.
    #[default]
    Unknown,
    /// The object does not exist.
    Absent,
    /// The object holds this view.
    View(View),
}

/// The state of the operator's control stream to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Stream {
    /// There is no pod to dial.
    #[default]
    None,
    /// Reports are arriving, or the silence is still within the thresholds.
    Alive,
    /// The failure detector considers the stream lost.
    Lost(Loss),
}

/// Everything known about one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeFacts {
    /// The node's pod.
    pub pod: Option<PodFacts>,
    /// The node's PVC.
    pub pvc: Option<PvcFacts>,
    /// The PVC was created for this `StandbyCluster` object, not adopted from an earlier one
    /// (annotation `standby.dev/cluster-id`).
    pub pvc_created_for_cluster: bool,
    /// The pod, or the PVC if there is no pod, was created for a node that never takes over.
    pub never_promoted: bool,
    /// What keeps the deleted pod, or else the deleted PVC, from going away.
    pub held: Option<HeldByFinalizers>,
    /// The pod's host.
    pub host: HostFacts,
    /// The control stream to the node.
    pub stream: Stream,
    /// The last report that this operator received, which may be stale.
    pub report: Option<NodeReport>,
}

impl NodeFacts {
    /// The last report, if the stream is alive and the report can therefore be acted on.
    #[must_use]
    pub fn live(&self) -> Option<&NodeReport> {
        match self.stream {
            Stream::Alive => self.report.as_ref(),
            Stream::None | Stream::Lost(_) => None,
        }
    }

    /// The feed as the node last reported it, if its process never takes over.
    #[must_use]
    pub fn subscription(&self) -> Option<&Subscription> {
        self.report.as_ref()?.feed.subscription.as_ref()
    }

    /// The scrubs as the node last reported them, if its build has them.
    pub(crate) fn scrub(&self) -> Option<&ScrubReport> {
        self.report.as_ref()?.storage.scrub.as_ref()
    }

    /// Whether the node's last report named damaged files.
    pub(crate) fn is_damaged(&self) -> bool {
        self.report.as_ref().is_some_and(NodeReport::is_damaged)
    }

    /// Whether the node's last report refused the view or its primary (V11).
    pub(crate) fn refuses_view(&self) -> bool {
        self.report.iter().any(|report| report.refuses_view)
    }

    /// The pod, unless it is being deleted.
    #[must_use]
    pub fn active_pod(&self) -> Option<&PodFacts> {
        self.pod.as_ref().filter(|pod| pod.deleting_since.is_none())
    }

    /// Whether the node has a pod, and neither the pod nor the volume is being deleted or lost.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active_pod().is_some() && !self.is_losing_volume()
    }

    /// Whether the pod is on its way to its first report, and Kubernetes knows of nothing wrong. It may be
    /// attaching its volume, pulling its image or replaying its log.
    pub(crate) fn is_starting(&self, now: Micros) -> bool {
        self.active_pod().is_some_and(|pod| {
            let has_reported = self.report.iter().any(|report| report.pod_uid == pod.uid);
            let has_failed = pod.waits_on_error()
                || pod.is_sandbox_overdue(now)
                || self.is_losing_volume()
                || pod.is_terminated()
                || !pod.container.terminated.is_empty();
            let is_up = pod.ready && pod.container.running.is_some();
            !has_reported && !is_up && !has_failed && !self.is_host_down()
        })
    }

    /// Whether the volume is lost or its PVC is being deleted.
    #[must_use]
    pub fn is_losing_volume(&self) -> bool {
        self.pvc.as_ref().is_some_and(|pvc| !pvc.is_usable())
    }

    /// Whether the PVC is being deleted and only the pod keeps the volume in existence.
    #[must_use]
    pub fn holds_deleted_pvc(&self) -> bool {
        self.pod.is_some() && self.pvc.as_ref().is_some_and(|pvc| pvc.deleting)
    }

    /// Whether the pod's host, or the host that the volume is bound to, is down.
    #[must_use]
    pub fn is_host_down(&self) -> bool {
        let pvc = self.pvc.as_ref();
        self.host.is_down() || pvc.is_some_and(|pvc| pvc.volume_host.is_down())
    }

    /// How long the pod's host, or the host that the volume is bound to, has been down. Zero if
    /// neither is.
    #[must_use]
    pub fn host_downtime(&self, now: Micros) -> Micros {
        let volume_host = self
            .pvc
            .as_ref()
            .map_or(HostFacts::Unknown, |pvc| pvc.volume_host);
        self.host.downtime(now).max(volume_host.downtime(now))
    }

    /// Whether the host that the volume is bound to, or else the pod's host, has been deleted.
    #[must_use]
    pub fn host_gone(&self) -> bool {
        let volume_host = self.pvc.as_ref().map(|pvc| pvc.volume_host);
        let known = volume_host.filter(|host| *host != HostFacts::Unknown);
        matches!(known.unwrap_or(self.host), HostFacts::Gone(_))
    }
}

/// The failure domains that two pods share. A lower value means better isolation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Colocation {
    /// The pods run on the same host.
    pub same_host: bool,
    /// The pods run in the same zone.
    pub same_zone: bool,
}

/// One cluster at one point in time.
#[derive(Clone, Debug, PartialEq)]
pub struct Observation {
    /// The desired state.
    pub cluster: ClusterFacts,
    /// Wall-clock time, for maintenance windows and for comparison with Kubernetes timestamps.
    pub wall: Timestamp,
    /// The view object.
    pub recorded: Recorded,
    /// Every approved loss of acknowledged writes, oldest first.
    pub losses: Vec<DataLoss>,
    /// The highest format level seen beside the recorded view, or zero.
    pub recorded_level: u32,
    /// Every existing node that may take over, by pod name.
    pub nodes: BTreeMap<String, NodeFacts>,
    /// Every existing node that never takes over, by pod name (V12).
    pub replicas: BTreeMap<String, NodeFacts>,
}

/// The pod names of `nodes`, for a message.
pub(crate) fn join_names<'a>(
    nodes: impl IntoIterator<Item = &'a NodeId>,
    separator: &str,
) -> String {
    let names: Vec<&str> = nodes.into_iter().map(|node| node.name.as_str()).collect();
    names.join(separator)
}

/// The role that `view` assigns to the node `name`.
#[must_use]
pub fn role_in(view: Option<&View>, name: &str) -> standby_api::NodeRole {
    match view {
        Some(view) if view.primary.name == name => standby_api::NodeRole::Primary,
        Some(view) if view.synchronous.iter().any(|node| node.name == name) => {
            standby_api::NodeRole::Synchronous
        }
        _ => standby_api::NodeRole::Replica,
    }
}

impl Observation {
    /// Moves the nodes that never take over from `nodes` to `replicas`. What a pod was created as
    /// decides, not the current spec. A volume without a pod may pass to a candidate, since it holds
    /// only committed entries. The volumes of a former home site pass the other way.
    #[must_use]
    pub fn with_replicas_apart(mut self) -> Self {
        let is_replica = |name: &String, facts: &NodeFacts| {
            let is_needed = self.wanted(name) || self.view().is_some_and(|view| view.needs(name));
            facts.subscription().is_some()
                || (self.cluster.sites.is_replica() && facts.pod.is_none())
                || (facts.never_promoted && (facts.pod.is_some() || !is_needed))
        };
        let nodes = self
            .nodes
            .iter()
            .filter(|(name, facts)| is_replica(name, facts));
        let names: Vec<String> = nodes.map(|(name, _)| name.clone()).collect();
        let moved = names
            .iter()
            .filter_map(|name| self.nodes.remove_entry(name));
        self.replicas.extend(moved);
        self
    }

    /// Whether this resource has yet to start: nothing shows that it has had a view, and no primary runs
    /// that it has taken over, as after `kubectl delete --cascade=orphan`.
    pub(crate) fn is_new(&self) -> bool {
        let start = &self.cluster.start;
        let has_started = |facts: &NodeFacts| {
            let pod = facts.active_pod().filter(|pod| !pod.is_left_over);
            let leads = pod.is_some_and(|pod| match &facts.report {
                Some(report) => report.role == NodeRole::Primary,
                None => {
                    pod.ready
                        && pod.role_label.as_deref()
                            == Some(standby_api::NodeRole::Primary.as_str())
                }
            });
            let record = facts.pvc.as_ref().and_then(|pvc| pvc.record.as_ref());
            let has_run = record.is_some_and(|record| record.decision.is_none())
                || facts.report.iter().any(|report| report.view.is_some());
            leads || (facts.pvc_created_for_cluster && has_run)
        };
        let archiver = start.pods.get(&Task::Archive);
        start.is_new
            && !self.cluster.sites.is_replica()
            && (self.view().is_none() || start.has_inherited_view)
            && archiver.is_none_or(|pod| pod.built_from.is_none())
            && !self.nodes.values().any(has_started)
    }

    /// An observation whose only nodes are those of `group`, which never takes over.
    pub(crate) fn of_group(&self, group: &GroupFacts) -> Self {
        let replicas = self.replicas.iter();
        let nodes = replicas.filter(|(name, _)| self.cluster.group_name_of(name) == group.name);
        let mut cluster = self.cluster.clone();
        cluster.wanted.clone_from(&group.members);
        for group in &mut cluster.groups {
            group.desired.storage_bytes = self.volume_bytes(&group.desired);
        }
        Self {
            cluster,
            wall: self.wall,
            recorded: self.recorded.clone(),
            losses: Vec::new(),
            recorded_level: self.level(),
            nodes: nodes
                .map(|(name, facts)| (name.clone(), facts.clone()))
                .collect(),
            replicas: BTreeMap::new(),
        }
    }

    /// The size that volumes with these settings should have. Every node holds the same data, so
    /// under `storage.maxSize` all follow the one that has grown most.
    #[must_use]
    pub fn volume_bytes(&self, desired: &DesiredResources) -> u64 {
        let Some(max) = desired.storage_max_bytes else {
            return desired.storage_bytes;
        };
        let grown = self.all_nodes().filter_map(|(name, facts)| {
            let bytes = facts.pvc.as_ref()?.reached_bytes();
            (bytes > self.cluster.desired_for(name).storage_bytes).then_some(bytes.min(max))
        });
        grown.fold(desired.storage_bytes, u64::max)
    }

    /// The size of a new volume for a node with the settings `desired`. The volume of the node
    /// `replaced` is ignored, because it is about to be deleted.
    ///
    /// A new volume is as large as the largest one that has grown beyond its spec, automatically or
    /// by hand. Above `storage.maxSize`, it follows only a size that all volumes of a group have
    /// reached, because a size that only some have reached may not be available.
    #[must_use]
    pub fn new_volume_bytes(&self, desired: &DesiredResources, replaced: Option<&str>) -> u64 {
        let largest_grown = self
            .all_nodes()
            .filter(|(name, _)| Some(name.as_str()) != replaced)
            .filter_map(|(name, facts)| self.grown_bytes(name, facts.pvc.as_ref()?, desired))
            .max()
            .unwrap_or(0);
        let is_peer_group = |group: &&GroupFacts| {
            group.name == GroupName::Own || std::ptr::eq(&raw const group.desired, desired)
        };
        let peer_groups = self.cluster.groups.iter().filter(is_peer_group);
        let cap = peer_groups
            .map(|group| &group.members)
            .chain([&self.cluster.wanted])
            .filter_map(|names| self.smallest_volume_bytes(names, replaced))
            .chain(desired.storage_max_bytes)
            .max()
            .unwrap_or(0);
        desired.storage_bytes.max(largest_grown.min(cap))
    }

    /// The size that a new volume with the settings `desired` inherits from the PVC of `name`, if
    /// that has grown beyond its spec.
    fn grown_bytes(&self, name: &str, pvc: &PvcFacts, desired: &DesiredResources) -> Option<u64> {
        let own = self.cluster.desired_for(name);
        let bytes = pvc.reached_bytes();
        if bytes <= own.storage_bytes {
            return None;
        }
        // A change of the storage class may be meant to shrink the volumes, so only growth up to
        // `storage.maxSize` carries over.
        if self.lacks_class(name) {
            return Some(bytes.min(desired.storage_max_bytes?));
        }
        Some(bytes)
    }

    /// The size that all volumes of `names` have reached, apart from those that are to be replaced.
    fn smallest_volume_bytes(&self, names: &[String], replaced: Option<&str>) -> Option<u64> {
        let others = names.iter().filter(|name| Some(name.as_str()) != replaced);
        let kept = others.filter(|name| !self.lacks_class(name));
        let sizes = kept.filter_map(|name| Some(self.pvc(name)?.reached_bytes()));
        sizes.filter(|bytes| *bytes > 0).min()
    }

    /// Whether the PVC of `name` has another storage class than the spec names.
    pub(crate) fn lacks_class(&self, name: &str) -> bool {
        let class = self.cluster.desired_for(name).storage_class.as_deref();
        self.pvc(name).is_some_and(|pvc| pvc.lacks_class(class))
    }

    /// The node with this pod name, whether or not it may take over.
    #[must_use]
    pub fn any_node(&self, name: &str) -> Option<&NodeFacts> {
        self.node(name).or_else(|| self.replicas.get(name))
    }

    /// Every node, whether or not it may take over.
    pub fn all_nodes(&self) -> impl Iterator<Item = (&String, &NodeFacts)> {
        self.nodes.iter().chain(&self.replicas)
    }

    /// Whether `name` is, or is to be created as, a node that never takes over.
    #[must_use]
    pub fn is_never_promoted(&self, name: &str) -> bool {
        let lists = |group: &GroupFacts| {
            group.never_promoted && group.members.iter().any(|member| member == name)
        };
        self.replicas.contains_key(name)
            || (self.node(name).is_none() && self.cluster.groups.iter().any(lists))
    }

    /// The recorded view, if there is one.
    #[must_use]
    pub fn view(&self) -> Option<&View> {
        match &self.recorded {
            Recorded::View(view) => Some(view),
            Recorded::Unknown | Recorded::Absent => None,
        }
    }

    /// The cluster's format level. The nodes' copies preserve it if the view object is lost or
    /// restored from a backup (V10).
    #[must_use]
    pub fn level(&self) -> u32 {
        self.last_reports()
            .filter(|report| report.cluster_id == self.cluster.id)
            .map(|report| report.level)
            .fold(self.recorded_level.max(limits::LEVEL_MIN), u32::max)
    }

    /// The node with this pod name, if it may take over.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&NodeFacts> {
        self.nodes.get(name)
    }

    /// The pod with this name, even if it is being deleted.
    pub(crate) fn pod(&self, name: &str) -> Option<&PodFacts> {
        self.node(name)?.pod.as_ref()
    }

    /// The pod with this name, whether or not its node may take over.
    pub(crate) fn any_pod(&self, name: &str) -> Option<&PodFacts> {
        self.any_node(name)?.pod.as_ref()
    }

    /// The PVC with this name, whether or not its node may take over.
    pub(crate) fn pvc(&self, name: &str) -> Option<&PvcFacts> {
        self.any_node(name)?.pvc.as_ref()
    }

    /// The live report of `node`. Both the name and the volume must match.
    #[must_use]
    pub fn live(&self, node: &NodeId) -> Option<&NodeReport> {
        self.live_by_name(&node.name)
            .filter(|report| report.node == *node)
    }

    /// The live report of the pod `name`, whichever volume it runs on.
    pub(crate) fn live_by_name(&self, name: &str) -> Option<&NodeReport> {
        self.node(name)?.live()
    }

    /// The live report of the recorded view's primary.
    pub(crate) fn live_primary(&self) -> Option<&NodeReport> {
        self.live(&self.view()?.primary)
    }

    /// The reports of all reachable nodes.
    pub(crate) fn live_reports(&self) -> impl Iterator<Item = &NodeReport> {
        self.nodes.values().filter_map(NodeFacts::live)
    }

    /// The last report of the pod `name`, even if it is now unreachable.
    pub(crate) fn last_report(&self, name: &str) -> Option<&NodeReport> {
        self.node(name)?.report.as_ref()
    }

    /// The last report of every node, including nodes that are now unreachable.
    pub(crate) fn last_reports(&self) -> impl Iterator<Item = &NodeReport> {
        self.nodes
            .values()
            .filter_map(|facts| facts.report.as_ref())
    }

    /// Whether the node `name` exists and [is active](NodeFacts::is_active).
    pub(crate) fn is_active(&self, name: &str) -> bool {
        self.node(name).is_some_and(NodeFacts::is_active)
    }

    /// Whether the pod `name` was created from an older spec.
    pub(crate) fn is_outdated(&self, name: &str) -> bool {
        let pod = self.pod(name);
        pod.is_some_and(|pod| !self.cluster.is_current(name, pod))
    }

    /// Whether the node `name`, which has these `facts`, has a pod of the current spec.
    pub(crate) fn has_current_spec(&self, name: &str, facts: &NodeFacts) -> bool {
        let pod = facts.pod.as_ref();
        pod.is_some_and(|pod| self.cluster.is_current(name, pod))
    }

    /// Whether the node `name` reported holes in its history.
    pub(crate) fn has_holes(&self, name: &str) -> bool {
        let report = self.last_report(name);
        report.is_some_and(|report| report.has_holes)
    }

    /// Whether the administrator has fenced the node `name`.
    pub(crate) fn is_fenced(&self, name: &str) -> bool {
        self.cluster.requests.fences(name)
    }

    /// Whether the recorded view names the node `name` as the primary.
    pub(crate) fn is_primary(&self, name: &str) -> bool {
        self.view().is_some_and(|view| view.primary.name == name)
    }

    /// Whether the recorded view lists the node `name` as a synchronous standby.
    pub(crate) fn is_standby(&self, name: &str) -> bool {
        self.view()
            .is_some_and(|view| view.synchronous.iter().any(|node| node.name == name))
    }

    /// Whether the recorded view needs the node `name`, whose volume may then hold the only copy of
    /// a write. True for every node while no view is known.
    pub(crate) fn view_needs(&self, name: &str) -> bool {
        self.view().is_none_or(|view| view.needs(name))
    }

    /// The pod's rank under `failover.preference`. Lower is better.
    #[must_use]
    pub fn preference_rank(&self, name: &str) -> (usize, usize) {
        let zone = self.pod(name).and_then(|pod| pod.zone.as_deref());
        self.cluster.policy.rank(name, zone)
    }

    /// The failure domains that two pods share.
    #[must_use]
    pub fn colocation(&self, one: &str, other: &str) -> Colocation {
        let (Some(one), Some(other)) = (self.pod(one), self.pod(other)) else {
            return Colocation::default();
        };
        let same = |a: &Option<String>, b: &Option<String>| a.is_some() && a == b;
        Colocation {
            same_host: same(&one.host, &other.host),
            same_zone: same(&one.zone, &other.zone),
        }
    }

    /// Whether the node `name` is within `spec.instances` or a `Candidate` group.
    #[must_use]
    pub fn wanted(&self, name: &str) -> bool {
        self.cluster.wanted.iter().any(|wanted| wanted == name)
    }

    /// The nodes within `spec.instances`, followed by surplus nodes that still have a pod. A
    /// surplus node may still be the primary.
    #[must_use]
    pub fn wanted_or_running(&self) -> Vec<String> {
        let surplus = self
            .nodes
            .iter()
            .filter(|(name, facts)| facts.active_pod().is_some() && !self.wanted(name))
            .map(|(name, _)| name);
        self.cluster.wanted.iter().chain(surplus).cloned().collect()
    }
}
