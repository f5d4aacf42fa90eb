//! The feed, which carries committed entries to nodes that are never promoted (V12).
//!
//! What is committed is the same everywhere, so any node can be a source, and choosing one needs no
//! view and no fencing. The subscribing side is a role of [`crate::replica::Replica`], driven by
//! [`Input`] and [`Output`]. The serving side is one [`Publisher`] per connection.

mod freshness;
pub mod limits;
mod links;
mod message;
mod publisher;

use serde::{Deserialize, Serialize};

use crate::entry::Position;
use crate::ids::{Micros, SessionId};

pub(crate) use freshness::Freshness;
pub(crate) use links::{Links, Phase};
pub use message::{BaseInfo, Failure, FailureKind, Reply, Request, SourceState, Subscribe};
pub use publisher::{Action, Offer, Publisher};

/// Where a source is, relative to its subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SourceKind {
    /// A candidate of the same Kubernetes cluster.
    Home,
    /// A member of the subscriber's own group.
    Member,
    /// An endpoint of another site, which may lead to a different node each time.
    Remote,
}

/// A node or endpoint to subscribe to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The pod's name, or a label for a remote endpoint.
    pub name: String,
    /// Host and port of its feed; empty if it has none yet.
    pub address: String,
    /// Where it is.
    pub kind: SourceKind,
}

/// An event for a subscriber.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "moved once, then destructured")]
pub enum Input {
    /// The sources, most preferred first.
    Sources(Vec<Source>),
    /// The operator knows that this position is committed.
    Committed(Position),
    /// The connection requested by [`Output::Dial`] is established.
    Connected(SessionId),
    /// A message arrived.
    Reply(SessionId, Reply),
    /// The connection is in use although no message is complete: data is arriving, or this node has
    /// paused reading.
    Alive(SessionId),
    /// The connection closed, or could not be established.
    Closed(SessionId, Failure),
}

/// A subscriber's action for the I/O layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Connect to a source. The subscriber assigns the session, and times the attempt out.
    Dial(SessionId, Source),
    /// Send a message.
    Send(SessionId, Request),
    /// Close the connection, or stop dialing.
    Close(SessionId),
    /// Durably record that the whole log is committed, including what is appended from now on.
    MarkCommittedOnly,
}

/// What a subscriber is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No source has accepted it.
    Connecting,
    /// It receives entries.
    Streaming,
    /// It receives a snapshot.
    Resyncing,
}

/// A subscriber's state at one instant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// What it is doing.
    pub state: State,
    /// The source that feeds it.
    pub source: Option<Source>,
    /// It holds all entries that the primary had committed this long ago.
    pub lag: Micros,
    /// It has not been current since it started, and `lag` is the time since then.
    pub lag_unknown: bool,
    /// The size of the committed entries that it lacked at the last contact.
    pub lag_bytes: u64,
    /// A serving primary was recently reachable through the chain of sources.
    pub attached: bool,
    /// The most serious of the sources' latest failures, unless an attached source feeds it.
    pub failure: Option<(Source, Failure)>,
}
