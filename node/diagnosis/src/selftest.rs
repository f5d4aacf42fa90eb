//! The protocol between `kubectl standby selftest` and the agent that it runs in pods.
//!
//! The plugin writes one [`Request`] per line of JSON to the agent's standard input. The agent answers
//! each with one line, which holds a `Result` of the type that the request names, or of a message. When
//! its input ends, it stops its load, resumes a frozen node, and exits.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The environment variable that marks the nodes of a scratch cluster. The agent signals no other
/// process, and writes to no other volume.
pub const SCRATCH_VARIABLE: &str = "SELFTEST_SCRATCH_NODE";
/// How long an agent or a client's pod runs at most, in case the plugin is gone.
pub const LIFETIME: Duration = Duration::from_mins(15);
/// How long the agent works on one request at most.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// What the agent should do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Writes once on each of this many new connections. Answers `()`.
    Connect(Target, u64),
    /// Starts writing continuously. Answers `()`.
    StartLoad(Target),
    /// Waits for this many further writes. Answers the [`Measurement`] since the previous one.
    Measure(usize),
    /// Stops the load, and reads what it wrote. Answers a [`ReadBack`].
    ReadBack,
    /// Answers how many connections the relay with this probe port has accepted, as a `u64`.
    RelayedConnections(u16),
    /// Answers whether a TLS server responds at this address, as a `bool`.
    Reaches(std::net::SocketAddr),
    /// Answers the median `Duration` of a synced write to the node's volume.
    MeasureDisk,
    /// Sends SIGKILL to the node. The answer is `()`, and comes first, because the agent dies too.
    Kill,
    /// Sends SIGSTOP to the node. Answers `()`.
    Freeze,
}

/// How a client connects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Target {
    /// The name of a Service.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The relay's member ports. If there are any, the load uses them instead.
    #[serde(default)]
    pub member_ports: Vec<u16>,
    /// Whether the protocol is ZEO, rather than etcd's.
    pub is_zeo: bool,
    /// The directory with the client's certificates. `None` for plaintext.
    pub credentials: Option<std::path::PathBuf>,
    /// Whether the client waits for its relay to end a dead connection, instead of timing out.
    pub is_relayed: bool,
}

/// What one client saw of a period.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Measurement {
    /// The longest time between two acknowledged writes.
    pub pause: Duration,
    /// The median duration of a write.
    pub median: Duration,
}

/// The comparison of one client's writes with the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBack {
    /// The writes that were acknowledged.
    pub acknowledged: usize,
    /// Those of them that are missing or differ.
    pub lost: usize,
}
