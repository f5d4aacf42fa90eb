//! The adopted view and its peer addresses, stored so that a restarted node can find its primary
//! without an operator.

use serde::{Deserialize, Serialize};
use standby_core::View;

use super::VolumeError;
use super::checksummed::{Dir, Kind};
use super::slots::{self, Slots};

const KIND: Kind = Kind {
    magic: "standby-state",
    version: 2,
};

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

impl StoredView {
    pub(super) fn read(dir: Dir<'_>, name: &str) -> Result<Option<(Self, Slots)>, VolumeError> {
        slots::read(KIND, dir, name)
    }

    pub(super) fn create(&self, dir: Dir<'_>, name: &str) -> Result<Slots, VolumeError> {
        Slots::create(KIND, dir, name, self)
    }

    pub(super) fn store(
        &self,
        slots: &mut Slots,
        dir: Dir<'_>,
        name: &str,
    ) -> Result<(), VolumeError> {
        slots.store(KIND, dir, name, self)
    }
}
