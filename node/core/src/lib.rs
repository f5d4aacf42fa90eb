//! Standby's replication protocol, without I/O.
//!
//! This crate decides whether a write may be acknowledged, a read answered or a node promoted.
//! [`view`] holds the rules for configuration changes, and [`replica`] the state machine that every
//! node runs. [`feed`] carries committed entries to nodes that are never promoted, and
//! [`forward`] carries a follower's requests to the primary.
//!
//! It is deterministic: no I/O, clock or randomness. Payloads are opaque bytes, so it is
//! independent of the client protocol (etcd, ZEO).

#![forbid(unsafe_code)]

pub mod backoff;
pub mod credentials;
pub mod detect;
pub mod entry;
pub mod feed;
pub mod forward;
pub mod identity;
pub mod ids;
pub mod input;
mod latency;
pub mod lineage;
pub mod log_index;
pub mod message;
pub mod replica;
pub mod route;
pub mod texts;
pub mod view;

pub use backoff::Backoff;
pub use entry::{CLOCK_EVERY_MS, Entry, EntryKind, NewHistory, Position};
pub use ids::{ClusterId, Epoch, Index, Micros, NodeId, ParseNodeIdError, VolumeId};
pub use latency::Latency;
pub use log_index::{LogIndex, LogOutline};
pub use message::{Hello, Leases, Message, RejectReason};
pub use texts::{FOREIGN_VOLUME_MESSAGE, OTHER_INTERFACE_MESSAGE};
pub use view::{Loss, View, ViewChange, ViewError};
