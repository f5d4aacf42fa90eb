//! Peer protocol messages. A follower dials the primary of its view, and all messages travel in
//! order on that connection. The only operator decision that they carry is the recorded view.

use crate::entry::{Entry, Position};
use crate::forward;
use crate::ids::{ClusterId, Epoch, Index, Micros, NodeId};
use crate::log_index::LogOutline;
use crate::view::View;

/// A follower's handshake: its identity, its stored view and its log outline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The cluster the follower's volume belongs to.
    pub cluster_id: ClusterId,
    /// The follower's ID.
    pub node: NodeId,
    /// The highest view that the follower has stored.
    pub view: Option<View>,
    /// The follower's log outline.
    pub log: LogOutline,
    /// The follower's commit index.
    pub commit: Index,
    /// Recovery found that the log lost entries that the follower may have acknowledged.
    pub damaged: bool,
    /// Increases with each `Hello` and is echoed in the reply. A reply is valid only while the log
    /// is unchanged since its `Hello`, so the follower must ignore replies to earlier attempts.
    pub attempt: u64,
}

/// Why a primary rejects a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectReason {
    /// The follower belongs to another cluster.
    ForeignCluster,
    /// The follower's log ends before what it once acknowledged (V11).
    RolledBack,
    /// The follower has committed entries that the primary lacks, and their logs have no common
    /// position.
    LacksCommitted,
}

/// What a primary says about read leases in its handshake (V5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leases {
    /// It takes heartbeat replies as leases.
    pub asked: bool,
    /// It is still waiting for the leases of earlier primaries to expire.
    pub awaited: bool,
}

impl Leases {
    /// No lease is valid, and this primary will take none.
    pub const NONE: Self = Self {
        asked: false,
        awaited: false,
    };
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Follower to primary: sent first on a connection, and again after each view change.
    Hello(Hello),
    /// Primary to follower: truncate the log after `start`; the stream continues from there.
    Welcome {
        /// The epoch of the primary's view.
        epoch: Epoch,
        /// The last position that both logs contain.
        start: Position,
        /// The `attempt` of the `Hello` being answered.
        attempt: u64,
        /// The leases that the follower must wait for if it is promoted.
        leases: Leases,
    },
    /// Primary to follower: the logs do not overlap, so a snapshot follows.
    SnapshotFollows {
        /// The epoch of the primary's view.
        epoch: Epoch,
        /// The `attempt` of the `Hello` being answered.
        attempt: u64,
    },
    /// Either direction: a view that the receiver may not know. A node that is not primary also
    /// answers a `Hello` with this.
    ViewIs(View),
    /// Primary to follower: the handshake is rejected.
    Reject(RejectReason),
    /// Primary to follower: consecutive entries.
    Append {
        /// The epoch of the primary's view.
        epoch: Epoch,
        /// The position before the first entry.
        previous: Position,
        /// The entries.
        entries: Vec<Entry>,
        /// The primary's commit index.
        commit: Index,
    },
    /// Follower to primary: the log is durable up to `durable` in `epoch`.
    Ack {
        /// The epoch the follower has stored.
        epoch: Epoch,
        /// The follower's highest durable index.
        durable: Index,
    },
    /// Primary to follower: periodically, and to confirm reads (V5).
    Heartbeat {
        /// The epoch of the primary's view.
        epoch: Epoch,
        /// Increases with each heartbeat and is echoed in the reply.
        sequence: u64,
        /// The primary's commit index.
        commit: Index,
        /// How long writes have been waiting without any commit.
        stuck: Micros,
        /// How long ago `commit` was known to cover every acknowledged write, or `u64::MAX`. It
        /// grows on a primary that may have been replaced, and gives the feed its lag.
        age: Micros,
    },
    /// Follower to primary: the reply to a heartbeat. If the primary asked for leases, it grants
    /// one, counted from when the heartbeat was sent (V5).
    HeartbeatReply {
        /// The epoch the follower has stored.
        epoch: Epoch,
        /// The heartbeat's sequence number.
        sequence: u64,
        /// The follower's highest durable index.
        durable: Index,
    },
    /// Either direction: a forwarded request, or the reply to one.
    Forward(forward::Message),
}
