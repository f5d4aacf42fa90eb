//! What a node tells relays on its probe port.
//!
//! A relay opens a role stream: it sends [`PING`] bytes, and the node sends a [`Report`] as a line of
//! JSON for each, and whenever its role changes. A node takes a byte that it does not know for a ping.
//!
//! Pod addresses are reused and DNS answers are cached, so a report carries the cluster's ID and
//! the peers' addresses.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The byte that requests a report. No HTTP request starts with it.
pub const PING: u8 = 0x05;
/// The byte that follows a ping when the relay is about to stop, ends a detour through the node, or
/// finds it slow. The node then asks the clients that are connected from the relay's address to
/// reconnect.
pub const STOPPING: u8 = 0x04;
/// The byte that accompanies [`STOPPING`] if the node may take [`crate::limits::GRADUAL_STOP_MS`] to ask
/// all clients.
pub const GRADUALLY: u8 = 0x07;
/// The byte that follows a ping while the relay has clients on its member ports. The node then
/// measures the delays in [`Member`].
pub const MEASURE: u8 = 0x06;
/// The byte that follows a ping while a host's relay gets too little CPU. The node reports that to the
/// operator.
pub const STARVED: u8 = 0x08;
/// The byte that accompanies [`STARVED`] if the relay would hand its clients to a fallback.
pub const WANTS_BYPASS: u8 = 0x0e;

/// A node's role. Relays ignore fields that they do not know. A new field needs a default, because
/// nodes of the last release omit it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field on the wire")]
pub struct Report {
    /// The cluster's ID.
    pub cluster: String,
    /// The run of the node's process, which is the same at each of its addresses.
    pub run: String,
    /// The epoch of the node's view.
    pub epoch: u64,
    /// Whether the node is the primary and has not stepped down. It may still hold requests.
    pub primary: bool,
    /// The addresses of the cluster's candidates, which the node learns sooner than DNS does.
    pub nodes: Vec<IpAddr>,
    /// The port for read-write clients.
    pub client_port: Option<u16>,
    /// The port at which the node forwards requests to the primary, if it has one.
    pub forwarding_port: Option<u16>,
    /// Whether the node may become primary. Others follow a source, perhaps in another site.
    pub candidate: bool,
    /// Whether the node is a synchronous standby.
    pub synchronous: bool,
    /// The port for read-only clients, if the node has one and has data. A synchronous standby
    /// reports none, because load on it would delay every write.
    pub read_port: Option<u16>,
    /// Whether the node is a follower that is in contact with its primary.
    pub follows: bool,
    /// How the node serves the clients of member ports, once it does.
    pub member: Option<Member>,
    /// Whether many clients are connecting to the node or resuming there, which makes any node slow.
    pub crowded: bool,
    /// Whether a node stands in for the relay that gets this report, which has sent [`WANTS_BYPASS`].
    pub has_fallback: bool,
    /// Whether this report answers a ping.
    pub reply: bool,
}

/// A node's service for the clients of member ports. The delays are those of its own linearizable
/// reads, which wait for whatever a client's requests wait for: the primary, the disk and the CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The port to connect to.
    pub port: u16,
    /// How long the current read has been waiting.
    pub waiting_ms: u64,
    /// The median duration of the latest reads.
    pub median_ms: u64,
}

#[cfg(test)]
mod tests;
