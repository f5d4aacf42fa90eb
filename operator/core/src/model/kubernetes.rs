//! Pods, PVCs and hosts as the API server reports them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::Timestamp;
use standby_core::{ClusterId, FOREIGN_VOLUME_MESSAGE, Micros};

use crate::resources::origin::OriginRecord;

/// The state of a pod's node container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// The ID of the running container.
    pub running: Option<String>,
    /// The IDs of containers reported as terminated: the previous one, and the current one if it
    /// has exited.
    pub terminated: BTreeSet<String>,
    /// The current container has exited and has not been restarted.
    pub exited: bool,
    /// The container runtime's reason for the exit.
    pub exit_reason: String,
    /// The container's last output, if it exited with an error.
    pub termination_message: String,
}

impl Container {
    /// Whether the container runs or has ever run in this pod.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.running.is_some() || self.exited || !self.terminated.is_empty()
    }

    /// Whether the node exited because its volume belongs to another cluster.
    pub(crate) fn found_foreign_volume(&self) -> bool {
        self.termination_message.contains(FOREIGN_VOLUME_MESSAGE)
    }
}

/// The state of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct PodFacts {
    /// The pod's UID.
    pub uid: String,
    /// The pod's IP address.
    pub ip: Option<String>,
    /// The pod's address of the other family, if it has both.
    pub secondary_ip: Option<String>,
    /// The host that the pod is scheduled on.
    pub host: Option<String>,
    /// The zone of that host.
    pub zone: Option<String>,
    /// The pod's phase is `Failed` or `Succeeded`, so it will never run again.
    pub finished: bool,
    /// The node container.
    pub container: Container,
    /// When this operator first saw the pod being deleted.
    pub deleting_since: Option<Micros>,
    /// Since when this operator has seen the host ready. Meaningful only while it is ready.
    pub host_ready_since: Micros,
    /// Since when this operator has seen the pod not ready.
    pub unready_since: Option<Micros>,
    /// Since when this operator has seen the pod wait for a ready host to set up its volumes or
    /// network. No container can start meanwhile.
    pub sandbox_pending_since: Option<Micros>,
    /// The kubelet reports the pod as ready.
    pub ready: bool,
    /// The value of the label `standby.dev/role`.
    pub role_label: Option<String>,
    /// The spec hash that the pod was created with (annotation `standby.dev/built-from`).
    pub built_from: Option<String>,
    /// Its clients need no credentials. A pod of 0.10.0 does not say so.
    pub needs_no_credentials: bool,
    /// The node's image, which an admission webhook may have rewritten.
    pub image: Option<String>,
    /// The host accepts no new pods: it is cordoned or about to be removed.
    pub cordoned: bool,
    /// Karpenter manages the host, and would terminate it without waiting for this pod.
    pub skipped_by_drain: bool,
    /// When this operator first saw the pod.
    pub since: Micros,
    /// The pod's `creationTimestamp`.
    pub created_at: Option<Timestamp>,
    /// [`PvcFacts::eligible_hosts`] at that time. `None` unless `spread.hosts` was `Required`.
    pub hosts_at_creation: Option<usize>,
    /// Kubernetes' reason why the pod is not running yet. Empty if it runs or no reason is given.
    pub waiting_reason: String,
    /// The volume whose node affinity was copied into the pod.
    pub pinned_volume: Option<String>,
    /// The pod has or had no owner, as after a restore by a backup tool.
    pub adopted: bool,
    /// An earlier resource with this name owns the pod, which is about to be garbage-collected.
    pub is_left_over: bool,
}

impl PodFacts {
    /// The pod's valid addresses, at most one of each family.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let both = self.ip.iter().chain(&self.secondary_ip);
        both.filter_map(|text| text.parse().ok())
    }

    /// Whether Kubernetes reports the pod or its current container as terminated.
    pub(crate) fn is_terminated(&self) -> bool {
        self.finished || self.container.exited
    }

    /// Whether a backup tool may still be filling the volume through this pod. Such tools hold the
    /// node back with an init container, and a replacement would start on a partial volume.
    pub(crate) fn may_be_restoring(&self) -> bool {
        self.adopted && !self.finished && !self.container.has_started()
    }

    /// Whether Kubernetes names an error that keeps the pod from running. A pod with an init
    /// container is `PodInitializing` throughout a normal start.
    pub(crate) fn waits_on_error(&self) -> bool {
        !self.waiting_reason.is_empty() && !self.waiting_reason.starts_with("PodInitializing")
    }

    /// Whether a ready host has taken too long to set up the pod. Its status names no error for a
    /// volume that cannot be mounted. Before Kubernetes 1.36, a slow image pull looks the same.
    pub(crate) fn is_sandbox_overdue(&self, now: Micros) -> bool {
        let limit = Micros::from_millis(crate::limits::POD_FAILING_MS);
        self.sandbox_pending_since
            .is_some_and(|since| now.since(since) >= limit)
    }

    /// Whether the scheduler has tried to place the pod and found no host.
    pub(crate) fn is_unschedulable(&self) -> bool {
        self.host.is_none() && !self.waiting_reason.is_empty()
    }

    /// Whether the pod has `spread.hosts: Required`, and some host would take it but for the spread.
    /// The scheduler checks that after taints, selectors, resources and volumes.
    pub(crate) fn is_pending_for_spread(&self) -> bool {
        self.host.is_none()
            && self.hosts_at_creation.is_some()
            && self.waiting_reason.contains("topology spread constraints")
    }
}

/// A deleted pod or PVC that waits for finalizers of other controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldByFinalizers {
    /// `pod` or `PVC`.
    pub kind: &'static str,
    /// The finalizers, separated by commas.
    pub finalizers: String,
    /// When this operator first saw the object waiting for them.
    pub since: Micros,
}

impl std::fmt::Display for HeldByFinalizers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = self.kind;
        let finalizers = &self.finalizers;
        write!(
            f,
            "its {kind} is being deleted, and waits for the finalizer {finalizers}"
        )
    }
}

/// The state of a PVC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct PvcFacts {
    /// The PVC's UID.
    pub uid: String,
    /// The PVC is being deleted, or will be because its owner is gone.
    pub deleting: bool,
    /// The `StandbyCluster` owns the PVC, so they are deleted together.
    pub owned: bool,
    /// The cluster ID under which it was created (annotation `standby.dev/cluster-id`).
    pub cluster_id: Option<ClusterId>,
    /// The annotation `standby.dev/origin`, if it can be read.
    pub record: Option<OriginRecord>,
    /// The annotation `standby.dev/bootstrap`.
    pub bootstrap: Option<String>,
    /// The name of the bound volume.
    pub volume: Option<String>,
    /// The volume's node affinity has been read. Until then the volume counts as bound to the host
    /// it was provisioned for.
    pub topology_known: bool,
    /// The only host on which the volume can be used, if there is such a restriction.
    pub bound_to_host: Option<String>,
    /// The state of that host, tracked even while no pod runs on it.
    pub volume_host: HostFacts,
    /// That host is a cloud provider's, so an autoscaler could remove it once it is idle.
    pub on_cloud_host: bool,
    /// Since when this operator has seen that Karpenter is removing that host, with the volume.
    pub host_expiring_since: Option<Micros>,
    /// Another host appears able to run the pod with this volume, or with a new one if this one is
    /// bound to its host. This only approximates the scheduler, and is evaluated only while a pod is
    /// on a cordoned or shared host.
    pub schedulable_elsewhere: bool,
    /// The number of hosts that appear able to run the node, whatever its volume and the other
    /// nodes. It is evaluated at the same times, and is zero unless `spread.hosts` is `Required`.
    pub eligible_hosts: usize,
    /// That number when the PVC was created, if it was recorded.
    pub hosts_at_creation: Option<usize>,
    /// The PVC's `creationTimestamp`.
    pub created_at: Option<Timestamp>,
    /// The only host on which the volume can be used accepts no new pods.
    pub volume_host_cordoned: bool,
    /// The bound volume no longer exists in Kubernetes.
    pub lost: bool,
    /// The requested size, or zero if unknown.
    pub requested_bytes: u64,
    /// The size of the bound volume, or zero. It is below the request during an expansion.
    pub capacity_bytes: u64,
    /// The storage class.
    pub class: Option<String>,
    /// The storage class that the spec named (annotation `standby.dev/storage-class`).
    pub created_for_class: Option<String>,
    /// The PVC lacks that annotation, so a different class does not show that the spec has changed.
    pub class_unrecorded: bool,
    /// Whether the storage class allows volume expansion. `None` until the class has been read.
    pub expandable: Option<bool>,
    /// Since when, by Kubernetes' clock, the expanded volume has waited for a remount to resize its
    /// file system.
    pub resize_pending_since: Option<Timestamp>,
}

impl PvcFacts {
    /// Whether a deleted cluster with another history has left the PVC behind.
    pub(crate) fn is_foreign(&self, cluster: &ClusterId) -> bool {
        self.cluster_id.as_ref().is_some_and(|id| id != cluster)
    }

    /// Whether the PVC has no volume yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.volume.is_none() && self.capacity_bytes == 0
    }

    /// The size that the volume has reached: the smaller of its request and its capacity. Neither
    /// is reliable alone. An expansion may never finish, and a volume may be larger than any that
    /// its class would provide on request.
    pub(crate) fn reached_bytes(&self) -> u64 {
        self.requested_bytes.min(self.capacity_bytes)
    }

    /// Whether the volume is a directory in a much larger file system, as with
    /// local-path-provisioner. Its size then limits nothing.
    pub(crate) fn shares_file_system(&self, file_system_bytes: u64) -> bool {
        (1..file_system_bytes / 2).contains(&self.requested_bytes.max(self.capacity_bytes))
    }

    /// Whether the PVC must be replaced to get `class`. If the spec names none, any volume will do,
    /// but not a PVC that still waits for a class that it once named.
    #[must_use]
    pub fn lacks_class(&self, class: Option<&str>) -> bool {
        !self.class_unrecorded
            && self.created_for_class.as_deref() != class
            && self.class.as_deref() != class
            && (class.is_some() || self.is_pending())
    }

    /// Whether the PVC is neither being deleted nor lost.
    pub(crate) fn is_usable(&self) -> bool {
        !self.deleting && !self.lost
    }
}

/// The state of a host (a Kubernetes Node).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HostFacts {
    /// No host is assigned yet, or its state is unknown.
    #[default]
    Unknown,
    /// The host is ready.
    Ready,
    /// The host has not been ready since this time.
    NotReady(Micros),
    /// The Node object has been missing since this time.
    Gone(Micros),
}

impl HostFacts {
    /// Whether the host is not ready or gone.
    pub(crate) fn is_down(self) -> bool {
        matches!(self, Self::NotReady(_) | Self::Gone(_))
    }

    /// How long the host has been down, or zero if it is not.
    #[must_use]
    pub fn downtime(self, now: Micros) -> Micros {
        match self {
            Self::NotReady(since) | Self::Gone(since) => now.since(since),
            Self::Unknown | Self::Ready => Micros(0),
        }
    }
}
