//! The volume's identity file, created at the first start.

use serde::{Deserialize, Serialize};
use standby_core::{ClusterId, VolumeId};
use uuid::Uuid;

use super::checksummed::{self, Dir, Kind};
use super::{IDENTITY_FILE, LOCK_FILE, VolumeError};

const KIND: Kind = Kind {
    magic: "standby-identity",
    version: 1,
};

/// Entries that do not make a data directory count as non-empty.
const IGNORED_ENTRIES: [&str; 2] = ["lost+found", LOCK_FILE];

/// A volume's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// A random ID, generated at the first start.
    pub volume: VolumeId,
    /// The cluster the volume belongs to, once known.
    pub cluster_id: Option<ClusterId>,
    /// The node that last used the volume.
    pub node_name: String,
    /// Whether a view was ever stored. Used to detect a missing state file.
    pub view_stored: bool,
}

/// Generates a volume ID of 16 hexadecimal digits. The UUID's halves are mixed so that its fixed
/// version bits become random too.
pub(super) fn random_volume_id() -> VolumeId {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    VolumeId(format!("{:016x}", high ^ low.rotate_left(32)))
}

impl Identity {
    pub(super) fn read(dir: Dir<'_>) -> Result<Option<Self>, VolumeError> {
        checksummed::read(KIND, dir, IDENTITY_FILE)
    }

    pub(super) fn write(&self, dir: Dir<'_>) -> Result<(), VolumeError> {
        checksummed::write(KIND, dir, IDENTITY_FILE, self)
    }

    /// Creates the identity of an empty directory.
    pub(super) fn create(dir: Dir<'_>, node_name: &str) -> Result<Self, VolumeError> {
        let names = dir.disk.list();
        let names = names.map_err(VolumeError::io("list", dir.path))?;
        let is_data = |name: &String| {
            !IGNORED_ENTRIES.contains(&name.as_str()) && !checksummed::is_temp_file(name)
        };
        if let Some(found) = names.into_iter().find(is_data) {
            return Err(VolumeError::IdentityMissing {
                path: dir.path.to_owned(),
                found,
            });
        }
        let identity = Self {
            volume: random_volume_id(),
            cluster_id: None,
            node_name: node_name.to_owned(),
            view_stored: false,
        };
        identity.write(dir)?;
        Ok(identity)
    }
}
