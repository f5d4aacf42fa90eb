//! A read-only summary of the replica, on which the operator bases its decisions and the cluster
//! status.

use std::fmt;

use crate::detect::{Detector, Thresholds};
use crate::entry::Position;
use crate::ids::{ClusterId, Epoch, Index, Micros, NodeId};
use crate::latency::Latency;
use crate::view::View;

use super::primary::Peer;
use super::{Replica, Role, SessionId};

/// A node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RoleKind {
    /// No view is stored.
    Unassigned,
    /// Follows the primary of its view, or the feed.
    Follower,
    /// Primary of its view.
    Primary,
    /// Named primary by a view that is for an earlier process run, or that an earlier run may have
    /// led. Only a later view can make it primary (V3).
    Restarted,
    /// Was primary and has stepped down within the epoch (V8).
    SteppedDown,
}

/// Why a node refuses to participate fully.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The node received a view of another cluster.
    ForeignView {
        /// The other cluster.
        cluster_id: ClusterId,
    },
    /// The primary rejected the node as belonging to another cluster.
    RejectedAsForeign,
    /// The log ends before entries that the node once acknowledged (V11).
    RolledBack,
    /// The primary lacks entries that this node knows are committed (V6, V11).
    PrimaryLacksCommitted {
        /// The last common index.
        start: Index,
        /// This node's commit index.
        commit: Index,
    },
    /// The node holds committed entries of a history that a data-loss approval abandoned.
    HistoryAbandoned {
        /// The epoch of the view that carries the approval.
        epoch: Epoch,
    },
    /// The node received two different views of one epoch (V10). It acknowledges and grants nothing
    /// in that epoch.
    ConflictingView {
        /// The affected epoch.
        epoch: Epoch,
    },
    /// The node is named primary of a view that can acknowledge, but this process run did not lead
    /// the previous epoch (V3). It waits for a later view.
    NotLedBefore {
        /// The affected epoch.
        epoch: Epoch,
    },
    /// The log is damaged below the index known to be durable.
    DamagedLog {
        /// What recovery found.
        what: String,
    },
    /// The state was lost, and the log does not go back far enough to rebuild it.
    LostState {
        /// The state's applied position.
        applied: Position,
        /// The position before the log's first entry.
        base: Position,
    },
}

impl RefusalReason {
    /// Whether the node may lack acknowledged writes, and so must not lead.
    #[must_use]
    pub fn bars_primacy(&self) -> bool {
        match self {
            Self::RolledBack
            | Self::HistoryAbandoned { .. }
            | Self::DamagedLog { .. }
            | Self::LostState { .. } => true,
            Self::ForeignView { .. }
            | Self::RejectedAsForeign
            | Self::PrimaryLacksCommitted { .. }
            | Self::ConflictingView { .. }
            | Self::NotLedBefore { .. } => false,
        }
    }

    /// Whether the problem lies with the view or its primary. The node itself then has every write
    /// that it acknowledged, and may lead a later view.
    #[must_use]
    pub fn is_about_view(&self) -> bool {
        matches!(
            self,
            Self::PrimaryLacksCommitted { .. }
                | Self::ConflictingView { .. }
                | Self::NotLedBefore { .. }
        )
    }
}

impl fmt::Display for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ForeignView { cluster_id } => {
                write!(f, "received a view of another cluster, {cluster_id}")
            }
            Self::RejectedAsForeign => f.write_str("the primary belongs to another cluster"),
            Self::RolledBack => f.write_str(
                "the log ends before entries that this volume acknowledged: the volume was \
                 rolled back, cloned or restored (V11)",
            ),
            Self::PrimaryLacksCommitted {
                start: Index(0),
                commit,
            } => write!(
                f,
                "the primary's log has nothing in common with this one and ends before commit \
                 index {commit}: the primary's volume was rolled back (V6, V11)"
            ),
            Self::PrimaryLacksCommitted { start, commit } => write!(
                f,
                "the primary's log diverges from this one after index {start}, before commit \
                 index {commit}: the primary's volume was rolled back (V6, V11)"
            ),
            Self::HistoryAbandoned { epoch } => write!(
                f,
                "this volume holds committed writes that were abandoned by the data-loss \
                 approval in epoch {epoch}"
            ),
            Self::ConflictingView { epoch } => write!(
                f,
                "received two different views of epoch {epoch}: the view object was restored or \
                 tampered with (V10)"
            ),
            Self::NotLedBefore { epoch } => write!(
                f,
                "named primary of epoch {epoch}, which can acknowledge, but this process did not \
                 lead the previous epoch; an earlier process may have written in it, so the node \
                 waits for a later epoch (V3)"
            ),
            Self::DamagedLog { what } => write!(f, "the commit log is damaged: {what}"),
            Self::LostState { applied, base } => write!(
                f,
                "the state was lost: it is applied up to {applied}, but the log starts after \
                 {base}"
            ),
        }
    }
}

/// The state of a follower's link to its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LinkState {
    /// Messages are arriving.
    Up,
    /// No messages are arriving.
    Silent,
    /// The connection was refused.
    Refused,
    /// The peer replied that it is not primary in this view.
    NotPrimary,
}

/// The primary, as a follower sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrimaryLink {
    /// The link's state.
    pub state: LinkState,
    /// Time since the last message.
    pub silent: Micros,
    /// The suspicion level of that silence, times 1000.
    pub phi_milli: u64,
    /// The failure detector considers the primary lost.
    pub lost: bool,
    /// How long the primary reports that its writes have been waiting.
    pub stuck: Micros,
}

/// A follower, as the primary sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "independent facts of a report, not states"
)]
pub struct PeerStatus {
    /// The follower's ID.
    pub node: NodeId,
    /// Its connection, if it has one.
    pub session: Option<SessionId>,
    /// The durable index that it reported in this epoch.
    pub durable: Index,
    /// Time since the last message.
    pub silent: Micros,
    /// The suspicion level of that silence, times 1000.
    pub phi_milli: u64,
    /// The primary waits for it (V4).
    pub awaited: bool,
    /// It is in sync (V4). Never reverts within an epoch.
    pub complete: bool,
    /// It is resyncing from a snapshot.
    pub in_snapshot: bool,
    /// Its log lost acknowledged entries (V11).
    pub rolled_back: bool,
    /// How fast it acknowledges entries, once it has caught up.
    pub latency: Option<Latency>,
}

/// Writes that are waiting to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteStall {
    /// How long writes have waited without any commit.
    pub waiting: Micros,
    /// This node's own disk has not synced the next entry.
    pub local_disk: bool,
    /// Nodes that have not acknowledged the next entry.
    pub nodes: Vec<NodeId>,
}

/// The replica's state at one instant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The node's role.
    pub role: RoleKind,
    /// The stored view.
    pub view: Option<View>,
    /// The first retained index of the log.
    pub first: Index,
    /// The last entry of the log.
    pub last: Position,
    /// The highest durable index.
    pub durable: Index,
    /// The commit index.
    pub commit: Index,
    /// The node serves writes and linearizable reads.
    pub serving: bool,
    /// How long it has been serving; zero if it is not.
    pub serving_for: Micros,
    /// Time since the view was stored.
    pub view_stored_for: Micros,
    /// Stepped down, with nothing left to replicate (V8).
    pub drained: bool,
    /// The followers, on a primary.
    pub peers: Vec<PeerStatus>,
    /// The primary, on a follower.
    pub primary_link: Option<PrimaryLink>,
    /// Waiting writes, on a primary.
    pub write_stall: Option<WriteStall>,
    /// How fast a primary syncs its own log.
    pub sync_latency: Option<Latency>,
    /// Why the node refuses to participate fully.
    pub refusal: Option<RefusalReason>,
    /// This process run has neither led nor had its log matched by a recent primary, so a loss of
    /// fsynced data would be undetected (V11).
    pub log_unconfirmed: bool,
}

impl Replica {
    /// This node's role.
    #[must_use]
    pub fn role_kind(&self) -> RoleKind {
        match &self.role {
            Role::Primary(primary) if primary.stepped_down => RoleKind::SteppedDown,
            Role::Primary(_) => RoleKind::Primary,
            Role::Follower(_) | Role::Subscriber(_) => RoleKind::Follower,
            Role::Idle if self.view.is_some() => RoleKind::Restarted,
            Role::Idle => RoleKind::Unassigned,
        }
    }

    /// Whether the node serves writes and linearizable reads. Cheaper than computing
    /// [`Status::serving`].
    #[must_use]
    pub fn serves(&self) -> bool {
        let can_serve = self.view.as_ref().is_some_and(View::can_acknowledge);
        matches!(&self.role, Role::Primary(primary)
            if can_serve && !primary.stepped_down && primary.serving_since.is_some())
    }

    /// Whether this node is still primary while it stores a view that names another. No write
    /// accepted from now on will be acknowledged, however long the store takes.
    #[must_use]
    pub fn is_being_replaced(&self) -> bool {
        let led = matches!(self.role, Role::Primary(_));
        led && self
            .storing
            .as_ref()
            .is_some_and(|next| next.primary != self.node)
    }

    /// Whether any acknowledgement may change what the operator sees: an awaited node is not in
    /// sync yet or is pending, or the primary has stepped down. The simulator paces its reports by
    /// this.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn has_pending_progress(&self) -> bool {
        matches!(&self.role, Role::Primary(primary)
            if !primary.wait_for.is_subset(&primary.complete) || !self.await_nodes.is_empty() || primary.stepped_down)
    }

    /// The replica's status as of the last step.
    #[must_use]
    pub fn status(&self, now: Micros) -> Status {
        let now = self.now.max(now);
        let mut status = Status {
            role: self.role_kind(),
            view: self.view.clone(),
            first: self.log.base().index.next(),
            last: self.log.last(),
            durable: self.log.durable(),
            commit: self.commit,
            serving: false,
            serving_for: Micros(0),
            view_stored_for: now.since(self.view_stored_at),
            drained: false,
            peers: Vec::new(),
            primary_link: None,
            write_stall: None,
            sync_latency: None,
            refusal: self.reported_refusal(),
            log_unconfirmed: !self.log_confirmed,
        };
        match &self.role {
            Role::Primary(primary) => {
                let can_serve =
                    self.view.as_ref().is_some_and(View::can_acknowledge) && !self.is_conflicted();
                let since = primary
                    .serving_since
                    .filter(|_| can_serve && !primary.stepped_down);
                status.serving = since.is_some();
                status.serving_for = since.map_or(Micros(0), |since| now.since(since));
                let last = self.log.last().index;
                // Pending writes are answered only once they are durable on this node too.
                status.drained = self.log.durable() >= last
                    && self
                        .view
                        .as_ref()
                        .is_some_and(|view| primary.drained(last, view));
                status.write_stall = self.write_stall(now);
                let stall = status.write_stall.as_ref().filter(|_| status.serving);
                status.peers = self.peer_statuses(stall, now);
                status.sync_latency = self.latencies.own();
            }
            Role::Follower(follower) => {
                status.primary_link = Some(PrimaryLink {
                    state: follower.link,
                    silent: now.since(follower.last_message_at),
                    phi_milli: phi_milli(&follower.detector, now),
                    lost: follower
                        .detector
                        .lost(now, &Thresholds::default())
                        .is_some(),
                    stuck: follower.stuck,
                });
            }
            Role::Subscriber(_) | Role::Idle => {}
        }
        status
    }

    fn peer_statuses(&self, stall: Option<&WriteStall>, now: Micros) -> Vec<PeerStatus> {
        let Role::Primary(primary) = &self.role else {
            return Vec::new();
        };
        let blocked_on = |node: &NodeId| {
            let stall = stall.filter(|stall| !stall.local_disk && stall.nodes.contains(node));
            stall.map_or(Micros(0), |stall| stall.waiting)
        };
        let describe = |node: &NodeId, known: Option<(SessionId, &Peer)>| PeerStatus {
            node: node.clone(),
            session: known.map(|(session, _)| session),
            durable: known.map_or(Index(0), |(_, peer)| peer.durable),
            silent: known.map_or(Micros(u64::MAX), |(_, peer)| peer.detector.silence(now)),
            phi_milli: known.map_or(0, |(_, peer)| phi_milli(&peer.detector, now)),
            awaited: primary.wait_for.contains(node),
            complete: primary.complete.contains(node),
            in_snapshot: known.is_some_and(|(_, peer)| peer.in_snapshot),
            rolled_back: primary.rolled_back.contains(node),
            latency: known.and(self.latencies.of(node, blocked_on(node), now)),
        };
        let mut peers: Vec<_> = primary
            .peers
            .iter()
            .map(|(session, peer)| describe(&peer.node, Some((*session, peer))))
            .collect();
        let mut absent: Vec<_> = primary.wait_for.union(&primary.rolled_back).collect();
        absent.retain(|node| peers.iter().all(|peer| peer.node != **node));
        peers.extend(absent.into_iter().map(|node| describe(node, None)));
        peers
    }

    fn write_stall(&self, now: Micros) -> Option<WriteStall> {
        let Role::Primary(primary) = &self.role else {
            return None;
        };
        if self.log.last().index <= self.commit {
            return None;
        }
        // Nothing is committed before the entry that opened the epoch (V6).
        let next = self.commit.next().max(primary.open_index);
        let is_missing = |node: &&NodeId| primary.durable_on(node) < next;
        Some(WriteStall {
            waiting: now.since(primary.progress_at),
            local_disk: self.log.durable() < next,
            nodes: primary
                .wait_for
                .iter()
                .filter(is_missing)
                .cloned()
                .collect(),
        })
    }
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "clamped to a non-negative range that fits"
)]
fn phi_milli(detector: &Detector, now: Micros) -> u64 {
    (detector.phi(now) * 1_000.0).clamp(0.0, 1e9) as u64
}
