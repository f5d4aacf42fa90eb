//! The status report that a node sends to the operator.

use standby_api::reasons::ConditionReason::{DiskFull, MemoryFull, QuotaReached};
use standby_core::credentials::Credentials;
use standby_core::{ClusterId, Epoch, Index, Latency, Micros, NodeId, Position, View};

use super::feed::FeedReport;
use super::pressure::Pressure;
use super::problem::{Aspect, Problem};
use super::scrub_report::ScrubReport;
use crate::limits;

/// The role that a node reports for itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeRole {
    /// The node has no role yet.
    #[default]
    Unassigned,
    /// The node replicates from the primary.
    Follower,
    /// The node is the primary of its view.
    Primary,
    /// The view names the node as primary, but an earlier run of its process adopted that view
    /// (V3).
    Restarted,
    /// The node was primary and stepped down in this epoch (V8).
    SteppedDown,
}

/// A follower as the primary sees it.
#[derive(Clone, Debug, PartialEq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "mirrors the control protocol"
)]
pub struct Peer {
    /// The follower's identity.
    pub node: NodeId,
    /// The follower is connected.
    pub connected: bool,
    /// The highest index that the follower has made durable in this epoch.
    pub durable: Index,
    /// Time since the follower's last message. It is very long for a follower that is not connected.
    pub silent: Micros,
    /// The failure detector's suspicion level. Zero if the primary does not report it.
    pub phi: f64,
    /// The primary waits for this follower before it commits.
    pub awaited: bool,
    /// The follower is in sync (V4).
    pub complete: bool,
    /// The follower is resyncing from a snapshot.
    pub in_snapshot: bool,
    /// The size of the entries that the follower lacks. Zero if the primary does not report it.
    pub lag_bytes: u64,
    /// How fast the follower acknowledges entries, if the primary has measured that.
    pub latency: Option<Latency>,
}

/// The state of a follower's connection to the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    /// Not reported.
    #[default]
    Unknown,
    /// Messages are arriving.
    Up,
    /// No messages are arriving.
    Silent,
    /// The connection was refused.
    Refused,
    /// The other end replied that it is not the primary.
    NotPrimary,
}

/// The primary as a follower sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PrimaryLink {
    /// The state of the connection.
    pub state: LinkState,
    /// Time since the primary's last message.
    pub silent: Micros,
    /// The failure detector's suspicion level.
    pub phi: f64,
    /// How long the commit index has not advanced while writes are waiting.
    pub commits_stuck: Micros,
}

/// What is blocking writes on the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteStall {
    /// How long writes have waited.
    pub waiting: Micros,
    /// The primary's own disk has not finished syncing.
    pub local_disk: bool,
    /// The followers that have not acknowledged.
    pub nodes: Vec<NodeId>,
}

/// One status report from a node.
#[derive(Clone, Debug, PartialEq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "mirrors the control protocol"
)]
pub struct NodeReport {
    /// When the report arrived.
    pub at: Micros,
    /// The UID of the pod that the operator dialed.
    pub pod_uid: String,
    /// The node's identity.
    pub node: NodeId,
    /// The cluster that the node's volume belongs to.
    pub cluster_id: ClusterId,
    /// Identifies this run of the node's process.
    pub run: String,
    /// The node's role.
    pub role: NodeRole,
    /// The highest view that the node has stored.
    pub view: Option<View>,
    /// The position of the last log entry.
    pub last: Position,
    /// When the last write in the log was proposed, in milliseconds since 1970, if the node knows that.
    pub last_write_ms: Option<u64>,
    /// The highest index synced to disk.
    pub durable: Index,
    /// The highest index that the node knows to be committed.
    pub commit: Index,
    /// The highest index applied to the state machine.
    pub applied: Index,
    /// The node serves writes and linearizable reads.
    pub serving: bool,
    /// The node has stepped down and every standby is in sync (V8).
    pub drained: bool,
    /// The node is shutting down and asks for a switchover first.
    pub wants_switchover: bool,
    /// The followers, if the node is primary.
    pub peers: Vec<Peer>,
    /// The connection to the primary, if the node is a follower.
    pub link: Option<PrimaryLink>,
    /// What is blocking commits, if anything.
    pub stall: Option<WriteStall>,
    /// How fast the node syncs its own log, if it is primary and has measured that.
    pub sync_latency: Option<Latency>,
    /// What the node's kernel counts about its CPU and its network.
    pub pressure: Pressure,
    /// How long the state machine has been applying the same entries. Zero unless that is unusually
    /// long.
    pub applying: Micros,
    /// How long the log has been waiting for the disk. Zero unless that is unusually long.
    pub syncing: Micros,
    /// Why the node refuses to take part in replication. Empty if it takes part.
    pub refusal: String,
    /// The refusal concerns the view or its primary, which may lack entries that this node knows to
    /// be committed (V11). This node has those entries and may be primary in a later view.
    pub refuses_view: bool,
    /// This run has neither been primary nor had its log checked by a recent primary, so a loss of
    /// data on its disk would still be undetected (V11).
    pub log_unconfirmed: bool,
    /// The switchover target that a client asked this primary for (etcd's `MoveLeader`).
    pub wants_switchover_to: Option<String>,
    /// The size of the volume.
    pub disk_total_bytes: u64,
    /// The free space on the volume.
    pub disk_free_bytes: u64,
    /// The node rejects writes because its disk is full.
    pub disk_full: bool,
    /// The node rejects writes because the database has reached its quota.
    pub quota_reached: bool,
    /// The node's memory limit in bytes, if the state fills its share of it. The node then rejects
    /// writes, and also sets `quota_reached`.
    pub memory_full: Option<u64>,
    /// What needs attention in the node's database.
    pub storage: StorageReport,
    /// The bytes that this run has received from primaries. Zero if the node does not report it.
    pub received_bytes: u64,
    /// The highest format level that the node's build supports.
    pub level_max: u32,
    /// The format level stored on the volume.
    pub level: u32,
    /// The node lacks old revisions that a fast recovery skipped.
    pub has_holes: bool,
    /// The node's forwarding port serves clients. This stays set while the primary is unreachable.
    pub forwards: bool,
    /// Why the node refused a command. On the wire only the answer to that command says so;
    /// [`NodeLink`](crate::reconciler::NodeLink) keeps it until the node accepts its commands.
    pub refused_command: Option<String>,
    /// The node's part in the feed.
    pub feed: FeedReport,
}

/// What needs attention in a node's database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "mirrors the control protocol"
)]
pub struct StorageReport {
    /// The volume has too few inodes left for more blobs.
    pub inodes_low: bool,
    /// A ZEO import has begun and not finished.
    pub importing: bool,
    /// The state follows another etcd, so the node refuses clients' writes.
    pub mirroring: bool,
    /// Whether the state has taken a write since a restore filled the volume, if the node can tell.
    pub written_since_restore: Option<bool>,
    /// Why this process's last pack failed, if it did.
    pub pack_failure: Option<String>,
    /// How far the last transaction ID is ahead of the node's clock. Zero within normal clock skew.
    pub tid_ahead_seconds: u64,
    /// How much of its quota an etcd state takes, if the quota grows with the volume. Otherwise zero.
    pub quota_used_percent: u32,
    /// An etcd tenant has reached its quota.
    pub tenant_full: bool,
    /// An etcd tenant counts as full because memory for keys is short.
    pub tenant_lacks_memory: bool,
    /// The size of the state, without the log and ZEO's blobs. Zero if the node does not report it.
    pub data_bytes: u64,
    /// The disk space of ZEO's blobs, if the node has measured it.
    pub blob_bytes: Option<u64>,
    /// The smallest memory limit at which the node would accept writes. Zero if any would do, or if the
    /// node does not report it.
    pub memory_needed_bytes: u64,
    /// The node's memory limit, if it has one.
    pub memory_limit_bytes: Option<u64>,
    /// `None` if the node's build cannot scrub.
    pub scrub: Option<ScrubReport>,
    /// `None` if the node's build ignores declared users.
    pub users: Option<UsersReport>,
}

/// Whether the declared users are in effect on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsersReport {
    /// The ID of the list that the node's state matches, or zero.
    pub applied: u64,
    /// Why a primary cannot apply its list.
    pub failure: Option<String>,
    /// Whether the node refuses withdrawn certificates.
    pub checks_credentials: bool,
    /// The store's copy of the credentials, if it knows more than the pushed ones.
    pub later_credentials: Option<Credentials>,
}

impl NodeReport {
    /// Whether this node, which is complete in `view`, may have lost log entries undetected (V11).
    /// Confirmation by a primary of a much earlier epoch does not count, because that primary does
    /// not know what was acknowledged since.
    #[must_use]
    pub fn log_may_be_truncated(&self, view: &View) -> bool {
        self.log_unconfirmed || self.last.epoch.next() < view.epoch
    }

    /// The epoch of the highest view that the node has stored, or zero.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.view.as_ref().map_or(Epoch(0), |view| view.epoch)
    }

    /// Whether the node's scrub has found a damaged file.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        let scrub = self.storage.scrub.as_ref();
        scrub.is_some_and(|scrub| !scrub.findings.is_empty())
    }

    /// Why this node would refuse writes as the primary: its disk, memory or quota is full.
    pub(crate) fn shortage(&self) -> Option<Problem> {
        let name = &self.node.name;
        let (reason, message) = if self.disk_full && self.storage.inodes_low {
            (DiskFull, format!("the disk of {name} is out of inodes"))
        } else if self.disk_full {
            (DiskFull, format!("the disk of {name} is full"))
        } else if let Some(limit) = self.memory_full {
            let limit = format!("its memory limit of {} MiB", limit >> 20);
            let message = format!("the keys on {name} fill their share of {limit}");
            (MemoryFull, message)
        } else if self.quota_reached {
            let message = format!("the database on {name} has reached its quota");
            (QuotaReached, message)
        } else {
            return None;
        };
        Some(Aspect::Writes.problem(reason, message))
    }

    /// Why this node would refuse writes that `other` accepts.
    pub(crate) fn lacks_space_unlike(&self, other: &Self) -> Option<String> {
        let is_worse = !other.disk_full && (self.disk_full || !other.quota_reached);
        Some(self.shortage().filter(|_| is_worse)?.message)
    }

    /// Whether the node has filled its disk, or a quota that grows with it.
    pub(crate) fn needs_larger_volume(&self) -> bool {
        let quota_follows_disk = self.storage.quota_used_percent > 0;
        self.disk_full || (self.quota_reached && self.memory_full.is_none() && quota_follows_disk)
    }

    /// Whether the node's build can read and write the formats of `level`.
    pub(crate) fn supports_level(&self, level: u32) -> bool {
        level <= self.level_max.max(limits::LEVEL_MIN)
    }

    /// Whether the node refuses to take part in replication, for any reason.
    pub(crate) fn refuses(&self) -> bool {
        !self.refusal.is_empty()
    }

    /// Whether the node refuses because of its own volume. A later view does not clear such a
    /// refusal.
    pub(crate) fn refuses_own_volume(&self) -> bool {
        self.refuses() && !self.refuses_view
    }

    /// The highest index that, going by this report, may have been acknowledged to a client.
    pub(crate) fn highest_possibly_acknowledged(&self, view: &View) -> Index {
        if view.complete.contains(&self.node) {
            self.commit.max(self.last.index)
        } else {
            self.commit
        }
    }

    /// Whether this report could change a plan made from `previous`. Normal progress of indexes and
    /// clocks cannot. A condition with a timeout, such as a silence or a stall, always can.
    #[must_use]
    pub fn differs_significantly(&self, previous: &Self) -> bool {
        let limit = Micros::from_millis(limits::SILENT_PEER_MS);
        let is_silent = |peer: &Peer| peer.awaited && peer.connected && peer.silent >= limit;
        let link_degraded =
            |link: PrimaryLink| link.state != LinkState::Up || link.commits_stuck > Micros(0);
        let may_time_out = self.stall.is_some()
            || self.applying > Micros(0)
            || self.peers.iter().any(is_silent)
            || self.link.is_some_and(link_degraded);
        may_time_out || self.without_progress() != previous.without_progress()
    }

    /// A copy with the fields that change in normal operation zeroed.
    fn without_progress(&self) -> Self {
        let mut report = self.clone();
        report.at = Micros(0);
        report.last = Position::START;
        report.last_write_ms = None;
        report.durable = Index(0);
        report.commit = Index(0);
        // The first applied entry is significant: it makes the node eligible for the read Services.
        report.applied = report.applied.min(Index(1));
        report.disk_free_bytes = 0;
        report.received_bytes = 0;
        report.storage.data_bytes = 0;
        report.storage.written_since_restore = None;
        report.storage.blob_bytes = report.storage.blob_bytes.map(|_| 0);
        report.storage.tid_ahead_seconds = report.storage.tid_ahead_seconds.min(1);
        report.storage.quota_used_percent /= 10;
        if let Some(scrub) = &mut report.storage.scrub
            && let Some(pass) = &mut scrub.pass
        {
            (pass.verified_bytes, pass.total_bytes) = (0, 0);
        }
        report.feed.clear_progress();
        report.pressure.clear_progress();
        report.link = report.link.map(|link| PrimaryLink {
            state: link.state,
            ..Default::default()
        });
        // Only crossing the threshold is significant.
        let verdict = |latency: Option<Latency>| {
            let slow =
                latency.filter(|latency| latency.slow_for.as_millis() >= limits::SLOW_AFTER_MS);
            slow.map(|_| Latency::default())
        };
        report.sync_latency = verdict(report.sync_latency);
        for peer in &mut report.peers {
            peer.latency = verdict(peer.latency);
            peer.durable = Index(0);
            peer.silent = Micros(0);
            peer.phi = 0.0;
            peer.lag_bytes = 0;
        }
        report
    }

    /// This primary's entry for the follower `node`.
    #[must_use]
    pub fn peer(&self, node: &NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.node == *node)
    }

    /// The latencies that this primary has measured: its followers', then its own.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = (&NodeId, Latency)> {
        let peers = self.peers.iter().map(|peer| (&peer.node, peer.latency));
        let all = peers.chain([(&self.node, self.sync_latency)]);
        all.filter_map(|(node, latency)| Some((node, latency?)))
    }

    /// How many committed entries `peer` has not yet made durable.
    pub(crate) fn lag_of(&self, peer: &Peer) -> u64 {
        self.commit.0.saturating_sub(peer.durable.0)
    }

    /// Describes how far `peer` is behind this primary, or `None` if it counts as caught up.
    pub(crate) fn excessive_lag(&self, peer: &Peer) -> Option<String> {
        let entries = self.lag_of(peer);
        if peer.in_snapshot {
            Some("resyncing".to_owned())
        } else if entries > limits::CAUGHT_UP_LAG_ENTRIES_MAX {
            Some(format!("{entries} entries behind"))
        } else if peer.lag_bytes > limits::CAUGHT_UP_LAG_BYTES_MAX {
            Some(format!("{} MiB behind", peer.lag_bytes >> 20))
        } else {
            None
        }
    }
}
