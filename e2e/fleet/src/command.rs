//! The fleet's protocol on standard input and output: one JSON object per line, and one response
//! per command, in order.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// A command.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Command {
    /// Starts a node. It keeps the state of an earlier node with its name and volume.
    Add(Box<Member>),
    /// Makes a running node use these certificates for new connections.
    Reload(Box<Member>),
    /// Kills nodes as if by SIGKILL: open connections break, and new ones are refused.
    Kill(Vec<Name>),
    /// Restarts killed nodes with their stored state.
    Start(Vec<Name>),
    /// Requests the counters.
    Count,
    /// Requests the state of each cluster's writes.
    Writes,
}

/// Identifies a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Name {
    /// Any unique name of its cluster.
    pub cluster: String,
    /// Its pod.
    pub pod: String,
}

/// The configuration of a new node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The node's name.
    pub name: Name,
    /// The cluster ID stored on its volume.
    pub cluster_id: String,
    /// The volume ID.
    pub volume: String,
    /// The address of its control port.
    pub address: SocketAddr,
    /// Its certificate, in PEM format.
    pub certificate: String,
    /// Its private key, in PEM format.
    pub key: String,
    /// The cluster's CA certificate, in PEM format.
    pub authority: String,
}

/// The response to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    /// The command succeeded.
    Done,
    /// The command failed with this error.
    Failed(String),
    /// The counters.
    Counted(Counters),
    /// Since when each cluster has accepted writes, in microseconds since the Unix epoch, or `None`
    /// if it accepts none.
    WritableSince(Vec<Option<i64>>),
}

/// Traffic totals across all connections since the fleet started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Counters {
    /// Bytes from the operator, including TLS but not TCP/IP headers.
    pub received_bytes: u64,
    /// Bytes to the operator, counted the same way.
    pub sent_bytes: u64,
    /// Commands from the operator.
    #[serde(rename = "orders")]
    pub commands: u64,
    /// Reports to the operator.
    pub reports: u64,
    /// Sessions opened.
    pub sessions: u64,
}
