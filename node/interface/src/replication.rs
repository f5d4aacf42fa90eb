//! The replication API used by a protocol server.

use std::pin::Pin;

use bytes::Bytes;
use standby_core::texts::DISK_TOO_FULL;
use standby_core::{ClusterId, Epoch, NodeId, Position};
use tokio::sync::watch;

/// The highest format level that this build can read. Raise it with every new entry kind, command
/// or snapshot part, and write those only once the node has stored that level.
pub const LEVEL_MAX: u32 = 5;

/// A node's current role, as it affects clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// No view is known yet.
    Unassigned,
    /// Answers writes and linearizable reads.
    Primary,
    /// Primary that may not serve yet (V5), or whose view cannot acknowledge (V7). Requests are
    /// held until it can serve.
    PrimaryWaiting,
    /// Has stepped down and serves nothing; the next view will name another primary (V8).
    SteppedDown,
    /// Follows a primary: answers serializable reads and status only.
    Follower,
}

impl Role {
    /// Whether the adopted view names this node as primary.
    #[must_use]
    pub fn is_primary(self) -> bool {
        matches!(
            self,
            Self::Primary | Self::PrimaryWaiting | Self::SteppedDown
        )
    }
}

/// The role and the view that it derives from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleInfo {
    /// The node's role.
    pub role: Role,
    /// The epoch of the adopted view; zero if there is none.
    pub epoch: Epoch,
    /// The primary of that view.
    pub primary: Option<NodeId>,
    /// Whether a live primary is known. On the primary: whether it may serve. On a follower:
    /// whether the primary's messages arrive.
    pub primary_alive: bool,
}

/// Why a replication request failed. The request had no effect unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicationError {
    /// This node is not the primary; nothing was written.
    #[error("this node is not the primary")]
    NotPrimary,
    /// The node lost its role, or was resynced from a snapshot, while the request was in flight. A
    /// write may still take effect.
    #[error("the primary changed while the request was in flight")]
    RoleLost,
    /// The request timed out. A write may still take effect.
    #[error("not replicated within {after_ms} ms")]
    Timeout {
        /// The timeout.
        after_ms: u64,
    },
    /// The queue of waiting requests is full; nothing was written.
    #[error("too many requests are waiting")]
    Overloaded,
    /// The command is too large for a log entry; nothing was written.
    #[error("the command has {given_bytes} bytes, but a log entry holds at most {most_bytes}")]
    TooLarge {
        /// The command's size.
        given_bytes: usize,
        /// The maximum size.
        most_bytes: usize,
    },
    /// The disk is too full; nothing was written. Reads and commands that free space still work.
    #[error(
        "the disk is {DISK_TOO_FULL}: {free_bytes} bytes free, {needed_bytes} are kept in reserve"
    )]
    DiskFull {
        /// The free disk space.
        free_bytes: u64,
        /// The reserve that must stay free.
        needed_bytes: u64,
    },
    /// The switchover target is not synchronous, so it may lack acknowledged writes.
    #[error("{name} is not a synchronous standby in the current view")]
    NotSynchronous {
        /// The target's name.
        name: String,
    },
    /// The process is shutting down; nothing was written.
    #[error("the node is shutting down")]
    ShuttingDown,
}

/// A cluster member, as shown in member lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// The pod's name.
    pub name: String,
    /// Whether it is the primary.
    pub primary: bool,
    /// Whether it is a synchronous standby.
    pub synchronous: bool,
    /// URL of its peer port; empty when unknown.
    pub peer_url: String,
    /// URL of its client port. For the primary, the URL of the read-write Service.
    pub client_url: String,
    /// URL of its HA port; empty when unknown.
    pub ha_url: String,
}

/// Replication's state, for status calls and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusInfo {
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// This node.
    pub node: NodeId,
    /// Last entry in this node's log.
    pub last: Position,
    /// The last committed position.
    pub commit: Position,
    /// Every member, sorted by name.
    pub members: Vec<MemberInfo>,
    /// Whether writes are refused for lack of disk space.
    pub disk_full: bool,
}

/// The future returned by [`Replication`] methods.
pub type ReplicationFuture<'a, T> =
    Pin<Box<dyn Future<Output = Result<T, ReplicationError>> + Send + 'a>>;

/// Replication, as a protocol server sees it. `O` is the state machine's outcome.
pub trait Replication<O>: Send + Sync + 'static {
    /// Writes `payload` to the log, and resolves once it is committed (V1) and applied locally. The
    /// request is held while the node is [`Role::PrimaryWaiting`].
    ///
    /// `frees_space` marks a command that is allowed when the disk is full.
    fn propose(&self, payload: Bytes, frees_space: bool) -> ReplicationFuture<'_, (Position, O)>;

    /// Resolves once every write acknowledged before the call is applied locally, under proof of
    /// primacy (V5). Reads from the state after that are linearizable.
    fn read_barrier(&self) -> ReplicationFuture<'_, ()>;

    /// Like [`Replication::propose`], in every role. The command is forwarded to the primary, is
    /// held while there is none, and takes effect at most once (V14). The outcome is this node's
    /// own. Fails with `NotPrimary` if this node is never promoted, or its primary's build takes no
    /// forwarded requests.
    ///
    /// The log's copy of `payload` ends in the protobuf field 2047, which identifies the request.
    /// The state machine of every release must ignore that field.
    fn propose_anywhere(
        &self,
        payload: Bytes,
        frees_space: bool,
    ) -> ReplicationFuture<'_, (Position, O)> {
        self.propose(payload, frees_space)
    }

    /// Like [`Replication::read_barrier`], wherever [`Replication::propose_anywhere`] works.
    fn read_barrier_anywhere(&self) -> ReplicationFuture<'_, ()> {
        self.read_barrier()
    }

    /// Requests a switchover to `name`, and resolves once it is primary. The operator decides; if
    /// it declines, the request times out.
    fn move_primary(&self, name: String) -> ReplicationFuture<'_, ()>;

    /// A receiver for the current role and its changes.
    fn role(&self) -> watch::Receiver<RoleInfo>;

    /// The current replication status.
    fn status(&self) -> StatusInfo;
}
