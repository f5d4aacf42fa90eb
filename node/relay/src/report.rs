//! What a node tells relays on its probe port.
//!
//! A relay first requests `/readyz`. If the response has [`FEATURE_HEADER`], it opens a role stream:
//! it sends [`PING`] bytes, and the node sends a [`Report`] as a line of JSON for each, and whenever
//! its role changes. Other nodes are polled, and their role is read from the response's text.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use standby_core::texts::readiness::{BEFORE_EPOCH, PRIMARY, STEPPED_DOWN};

/// The byte that requests a report. No HTTP request starts with it.
pub const PING: u8 = 0x05;
/// The byte that follows a ping when the relay is about to stop, ends a detour through the node, or
/// finds it slow. The node then asks the clients that are connected from the relay's address to
/// reconnect. Older nodes take it for a ping.
pub const STOPPING: u8 = 0x04;
/// The byte that accompanies [`STOPPING`] if the node may take [`crate::limits::GRADUAL_STOP_MS`] to ask
/// all clients. Older nodes ask them at once.
pub const GRADUALLY: u8 = 0x07;
/// The byte that follows a ping while the relay has clients on its member ports. The node then
/// measures the delays in [`Member`]. Older nodes take it for a ping.
pub const MEASURE: u8 = 0x06;
/// The byte that follows a ping while a host's relay gets too little CPU. The node reports that to the
/// operator. Older nodes take it for a ping.
pub const STARVED: u8 = 0x08;
/// The byte that accompanies [`STARVED`] if the relay would hand its clients to a fallback.
pub const WANTS_BYPASS: u8 = 0x0e;
/// The name and value of the header with which a node offers role streams.
pub const FEATURE_HEADER: (&str, &str) = ("standby-role-stream", "1");
/// The request for a node's readiness. HTTP/1.1 gets through proxies that refuse 1.0.
pub const READINESS_REQUEST: &[u8] =
    b"GET /readyz HTTP/1.1\r\nHost: standby\r\nConnection: close\r\n\r\n";

/// A node's role. Relays ignore fields that they do not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field on the wire")]
pub struct Report {
    /// The cluster's ID. A polled node has none.
    pub cluster: Option<String>,
    /// The run of the node's process, which is the same at each of its addresses.
    pub run: Option<String>,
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
    #[serde(default)]
    pub candidate: bool,
    /// Whether the node is a synchronous standby.
    #[serde(default)]
    pub synchronous: bool,
    /// The port for read-only clients, if the node has one and has data. A synchronous standby
    /// reports none, because load on it would delay every write.
    pub read_port: Option<u16>,
    /// Whether the node is a follower that is in contact with its primary.
    #[serde(default)]
    pub follows: bool,
    /// How the node serves the clients of member ports, once it does.
    pub member: Option<Member>,
    /// Whether many clients are connecting to the node or resuming there, which makes any node slow.
    #[serde(default)]
    pub crowded: bool,
    /// Whether a node stands in for the relay that gets this report, which has sent [`WANTS_BYPASS`].
    #[serde(default)]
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

/// A node's response to [`READINESS_REQUEST`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The node offers role streams.
    Streams,
    /// The node must be polled.
    Polled(Report),
}

impl Readiness {
    /// Returns `None` if the response is not a node's.
    pub(crate) fn parse(response: &[u8]) -> Option<Self> {
        let (head, body) = str::from_utf8(response).ok()?.split_once("\r\n\r\n")?;
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        if headers.any(|(name, _)| name.eq_ignore_ascii_case(FEATURE_HEADER.0)) {
            return Some(Self::Streams);
        }
        // The newline shows that the epoch is not truncated.
        let (role, epoch) = body.strip_suffix('\n')?.rsplit_once(BEFORE_EPOCH)?;
        Some(Self::Polled(Report {
            epoch: epoch.parse().ok()?,
            primary: role.starts_with(PRIMARY) && !role.contains(STEPPED_DOWN),
            reply: true,
            ..Report::default()
        }))
    }
}

#[cfg(test)]
mod tests;
