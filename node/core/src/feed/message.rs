//! Feed messages. A subscriber dials its source, and all messages travel in order on that
//! connection. No request carries a view, so a subscriber cannot depose a primary.

use crate::entry::{Entry, Position};
use crate::ids::{ClusterId, Epoch, Index, Micros};
use crate::log_index::LogOutline;
use crate::view::View;

/// A subscriber's handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The cluster that the subscriber's volume belongs to.
    pub cluster_id: ClusterId,
    /// The subscriber's name.
    pub name: String,
    /// The subscriber's log outline.
    pub log: LogOutline,
    /// How much of that log is known to be committed. Only a former candidate holds more.
    pub commit: Index,
    /// Asks only whether the source would accept. The source closes the connection afterwards.
    pub probe: bool,
}

/// A message to a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Sent first, and again after a snapshot is installed.
    Subscribe(Subscribe),
    /// Sent first by an archiver, for a snapshot of everything committed. Needs the feature
    /// `archive`.
    Base {
        /// The cluster that the archive belongs to.
        cluster_id: ClusterId,
        /// The archiver's name.
        name: String,
    },
    /// Requests a heartbeat.
    Ping {
        /// The subscriber's clock, which the heartbeat echoes.
        sent_at: Micros,
        /// The subscriber's commit index.
        commit: Index,
    },
    /// The sender's site has started a new history by a forced promotion.
    Announce {
        /// The cluster that the sender belongs to.
        cluster_id: ClusterId,
        /// The epoch of the forced promotion.
        epoch: Epoch,
    },
}

/// Describes the snapshot that answers [`Request::Base`], before its first chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BaseInfo {
    /// The snapshot's position.
    pub position: Position,
    /// The epoch of the latest forced promotion before it; zero if there was none.
    pub history: Epoch,
    /// etcd's revision, or ZEO's last transaction ID.
    pub mark: u64,
    /// The source's wall clock after it opened the snapshot.
    pub unix_ms: u64,
}

/// How current a source is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceState {
    /// The source's commit index.
    pub commit: Index,
    /// The source holds all entries that the primary had committed this long ago; `None` if unknown.
    pub age: Option<Micros>,
    /// Time since a serving primary was last reachable from the source; `None` if it never was.
    pub silent: Option<Micros>,
    /// The size of the committed entries that the source lacks. The I/O layer adds the size of
    /// those that only the subscriber lacks.
    pub lag_bytes: u64,
    /// The source's view, if its epoch has a committed entry (V12) and it was not sent before.
    pub view: Option<View>,
}

/// A message to a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The source feeds the subscriber.
    Accepted {
        /// Entries follow from after this position; `None` if a snapshot follows.
        start: Option<Position>,
        /// How current the source is.
        state: SourceState,
    },
    /// Consecutive committed entries.
    Entries {
        /// The position before the first entry.
        previous: Position,
        /// The entries.
        entries: Vec<Entry>,
    },
    /// The answer to a ping.
    Heartbeat {
        /// The ping's `sent_at`.
        echo: Micros,
        /// How current the source is.
        state: SourceState,
    },
    /// The source's log no longer has the next entry. It closes the connection, and answers the
    /// next one with a snapshot.
    Released,
    /// The source does not feed the subscriber, and closes the connection.
    Refused(Failure),
    /// The source has received an announcement.
    Announced,
}

/// Why a source does not feed a subscriber, from the least to the most serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// There is no working connection, or the source cannot serve.
    Unreachable,
    /// The source has not committed everything that the subscriber has.
    Behind,
    /// The credential for another site is missing.
    NoCredential,
    /// The credential is invalid, or one side does not trust the other's certificate.
    CertificateRejected,
    /// A certificate has expired.
    CertificateExpired,
    /// The source does not list the subscriber's site.
    SiteNotListed,
    /// The source's data has a format that the subscriber cannot read.
    NewerFormat,
    /// The source serves another client protocol.
    OtherInterface,
    /// The source belongs to another cluster.
    OtherCluster,
    /// The subscriber holds entries that are not part of the source's history.
    Diverged,
}

/// A failure and its explanation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct Failure {
    /// The kind of failure.
    pub kind: FailureKind,
    /// The cause, for the administrator.
    pub detail: String,
}

impl Failure {
    /// A failure of the given kind.
    pub fn new(kind: FailureKind, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { kind, detail }
    }

    /// A failure of the connection.
    pub fn unreachable(detail: impl Into<String>) -> Self {
        Self::new(FailureKind::Unreachable, detail)
    }
}
