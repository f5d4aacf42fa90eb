//! The messages that the driver exchanges with the other threads and the peer connections.

use bytes::Bytes;
use standby_core::feed::{self, Offer};
use standby_core::replica::{Input, SessionId, Status};
use standby_core::{Epoch, Index, Message, Position};
use standby_interface::ReplicationError;
use standby_store::volume::{FeedSettings, PeerAddress};
use tokio::sync::{mpsc, oneshot};

use super::Capabilities;

/// A message to the driver.
#[allow(clippy::large_enum_variant, reason = "moved once, then destructured")]
pub enum Command {
    /// An input for the replica.
    Input(Input),
    /// A peer connection was established.
    Peer {
        /// The connection's ID.
        session: SessionId,
        /// The connection's command queue.
        link: mpsc::UnboundedSender<PeerLink>,
        /// Whether this node dialed the peer.
        dialed: bool,
    },
    /// A snapshot has started to arrive.
    SnapshotBegins {
        /// The connection's ID.
        session: SessionId,
        /// Receives whether to accept it.
        reply: oneshot::Sender<bool>,
    },
    /// Client commands are queued.
    Proposed,
    /// A linearizable read that is not covered by a lease.
    Read(oneshot::Sender<Result<(), ReplicationError>>),
    /// A linearizable read in any role.
    ForwardRead(oneshot::Sender<Result<(), ReplicationError>>),
    /// A query for the replica's current status.
    Status(oneshot::Sender<Status>),
    /// A query for what the replica can offer to subscribers.
    Offer(oneshot::Sender<Offer>),
    /// A notification from another thread or the control port.
    Notification(Notification),
}

/// An event that is not an input of the replica.
#[derive(Debug)]
pub enum Notification {
    /// The operator should get a report now: termination or a switchover was requested, or the disk
    /// became full or recovered.
    ReportNow,
    /// This connection closed before the snapshot that it carried was complete.
    SnapshotInterrupted(SessionId),
    /// The state machine suspended an interrupted restore, and is readable at its old position.
    RestoreSuspended,
    /// The follower on this connection has applied the log up to this index.
    PeerApplied(SessionId, Index),
    /// The log and snapshots may use this format level, which this build supports.
    RaiseLevel(u32),
    /// The state is durable up to this index.
    Checkpoint(Index),
    /// The feed's tasks have started, and take the subscriber's outputs from this queue.
    FeedStarted(mpsc::UnboundedSender<feed::Output>),
    /// The feed's part of the report has changed.
    FeedChanged,
    /// The operator's configuration of the feed.
    FeedSettings {
        /// The epoch of the view that it was pushed with.
        epoch: Option<Epoch>,
        /// `None` if the cluster uses no feed.
        settings: Option<FeedSettings>,
    },
    /// The peers' addresses and the read-write URL.
    Addresses {
        /// The epoch of the view that they were pushed with.
        epoch: Option<Epoch>,
        /// The peers' addresses.
        peers: Vec<PeerAddress>,
        /// The URL of the read-write Service.
        client_url: String,
    },
}

/// A command for the sending half of a peer connection.
#[allow(clippy::large_enum_variant, reason = "moved once, then destructured")]
pub enum PeerLink {
    /// Send a message.
    Send(Message),
    /// Stream the log from after `start`.
    Stream {
        /// The epoch that the messages carry.
        epoch: Epoch,
        /// The end of the follower's log.
        start: Position,
    },
    /// Raise the stream's limit and commit index.
    Limit {
        /// The last index to send.
        upto: Index,
        /// The commit index to send.
        commit: Index,
    },
    /// Stop streaming.
    StopStream,
    /// Send the snapshot that was just announced.
    Snapshot {
        /// The snapshot must include this index.
        at_least: Index,
    },
    /// A follower's `Hello` listed these capabilities.
    PeerSupports(Capabilities),
    /// Send this node's cursor to the primary.
    SendCursor(Cursor),
    /// The follower's cursor arrived.
    PeerCursor(Cursor),
    /// Close the connection.
    Close,
}

/// Describes what a follower's state already holds. It is opaque to replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The `attempt` of the handshake that announced the snapshot.
    pub attempt: u64,
    /// The state machine's description.
    pub bytes: Bytes,
}
