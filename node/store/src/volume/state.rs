//! The adopted view and its peer addresses, stored so that a restarted node can find its primary
//! without an operator, and the format level of the log and the state.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use standby_core::View;

use super::checksummed::Record;

/// The lowest format level. Every build since 0.3.0 reads it, so a lower one counts as this.
pub const LEVEL_MIN: u32 = 5;

/// The addresses of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeerAddress {
    /// The pod's name.
    pub name: String,
    /// Host and port for replication.
    pub peer: String,
    /// URL for clients.
    pub client_url: String,
    /// URL of the HA port; empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ha_url: String,
}

/// The adopted view and the addresses pushed with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredView {
    /// The adopted view with the highest epoch (V2).
    pub view: View,
    /// All nodes of the cluster.
    pub peers: Vec<PeerAddress>,
    /// Client URL that always routes to the primary.
    pub client_url: String,
}

/// The contents of the state file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct State {
    view: View,
    peers: Vec<PeerAddress>,
    client_url: String,
    /// The format level. Only version 3 has it; version 2 is read, but never written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    level: Option<u32>,
}

impl Record for State {
    const MAGIC: &'static str = "standby-state";
    const VERSIONS: RangeInclusive<u32> = 2..=3;

    fn version(&self) -> u32 {
        if self.level.is_some() { 3 } else { 2 }
    }
}

impl State {
    pub(super) fn new(stored: StoredView, level: u32) -> Self {
        Self {
            view: stored.view,
            peers: stored.peers,
            client_url: stored.client_url,
            level: Some(level),
        }
    }

    pub(super) fn level(&self) -> u32 {
        self.level.unwrap_or(1)
    }

    pub(super) fn into_view(self) -> StoredView {
        StoredView {
            view: self.view,
            peers: self.peers,
            client_url: self.client_url,
        }
    }
}
