//! The simulated pods, processes, PVCs, volumes and hosts.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use standby_core::{Epoch, Micros, NodeId, Position, View};
use standby_operator_core::model::{FeedReport, ScrubReport};
use standby_operator_core::reconciler::{FeedConfig, UserList};

#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Pod {
    pub uid: String,
    pub ip: String,
    pub host: Option<String>,
    pub image: String,
    /// The cluster ID that its node is started with.
    pub cluster: String,
    pub spec: Arc<PodSpec>,
    /// The limits in that spec, in bytes.
    pub memory_limit: Option<u64>,
    pub etcd_quota: Option<u64>,
    pub tenant_quota: Option<u64>,
    pub created_at: Option<Timestamp>,
    /// The number of eligible hosts at that time, under `spread.hosts: Required`.
    pub hosts_at_creation: Option<usize>,
    pub may_share_host: bool,
    /// Why the scheduler has found no host for it.
    pub unschedulable: Option<&'static str>,
    pub scheduled_at: Micros,
    /// The hash of its spec.
    pub built_from: String,
    /// Its node never takes over, and replicates through the feed.
    pub never_promoted: bool,
    pub role_label: Option<String>,
    pub since: Micros,
    pub deleting_since: Option<Micros>,
    pub terminating_steps: u32,
    /// The run number of its most recent container.
    pub last_run: Option<u32>,
    pub process: Option<Process>,
    /// The container has exited, but the kubelet has not reported that yet.
    pub exit_unreported: bool,
    /// No container starts in this pod, although its image works in others.
    pub broken: bool,
}

impl Pod {
    pub fn needs_no_credentials(&self) -> bool {
        let arguments = || {
            self.spec
                .containers
                .iter()
                .flat_map(|node| node.args.iter().flatten())
        };
        arguments().any(|argument| argument == "--client-tls=disabled")
            && !arguments().any(|argument| argument.starts_with("--root-password-file"))
    }

    /// Whether the pod may be scheduled on a host that Karpenter is removing.
    pub fn tolerates_expiry(&self) -> bool {
        let mut tolerations = self.spec.tolerations.iter().flatten();
        tolerations.any(|toleration| {
            let key = toleration.key.as_deref();
            key.is_none_or(|key| key == "karpenter.sh/disrupted")
        })
    }
}

/// The in-memory state of a running node.
#[derive(Clone, Debug, Default)]
pub struct Process {
    pub run: u32,
    /// This run may lead the view on its volume, if that names its node (V3).
    pub may_lead: bool,
    pub stepped_down: bool,
    /// The pending standbys, and those of all awaited nodes that are in sync (V4).
    pub awaited: BTreeSet<NodeId>,
    pub in_sync: BTreeSet<NodeId>,
    /// Since when a write has waited for a follower whose disk is full.
    pub blocked_since: Option<Micros>,
    pub scrub_requests: Vec<String>,
    /// The declared users that the operator last pushed.
    pub users: Option<UserList>,
    /// The operator has locked it down, so it refuses all clients.
    pub refuses_clients: bool,
    pub feed_config: FeedConfig,
    pub feed: FeedReport,
}

impl Process {
    pub fn run_id(&self) -> String {
        format!("run-{}", self.run)
    }
}

#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Pvc {
    pub uid: String,
    pub volume: Option<String>,
    pub deleting: bool,
    pub lost: bool,
    pub owned: bool,
    pub bytes: u64,
    /// The size of a file system that must be remounted to grow, and since when it has waited.
    pub pending_resize: Option<(u64, Timestamp)>,
    pub class: Option<String>,
    /// The UID of the `StandbyCluster` that it was created for.
    pub created_for: String,
    pub created_at: Option<Timestamp>,
    pub hosts_at_creation: Option<usize>,
    pub never_promoted: bool,
    /// The labels and annotations that the operator has given it.
    pub metadata: ObjectMeta,
}

/// The contents of a volume.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub cluster: String,
    pub adopted: Option<View>,
    /// Only acknowledged writes are ever appended.
    pub log: Vec<Write>,
    /// What this volume holds in addition to the store, such as another program's files.
    pub used_bytes: u64,
    /// Since when it has damage, which only a scrub or a resync from it finds.
    pub damaged_at: Option<Micros>,
    /// When its node found that damage.
    pub found_at: Option<Micros>,
    /// Its node cannot open it, and refuses to replicate.
    pub refused: bool,
    pub scrub: ScrubReport,
    /// The only host that can attach it, for a local volume.
    pub host: Option<String>,
}

impl Volume {
    pub fn epoch(&self) -> Epoch {
        self.adopted.as_ref().map_or(Epoch(0), |view| view.epoch)
    }
}

/// A client's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    pub position: Position,
    /// The run of the primary that acknowledged it.
    pub run: u32,
}

/// The number of steps in which a write succeeded, and in which writes were blocked.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteCounts {
    pub succeeded: usize,
    pub blocked: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    Ready,
    Cordoned,
    /// Karpenter is removing it.
    Expiring,
    Down(Micros),
    /// Its Node object is deleted.
    Gone(Micros),
}

impl Host {
    pub fn is_down(self) -> bool {
        matches!(self, Self::Down(_) | Self::Gone(_))
    }
}
