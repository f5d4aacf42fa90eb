//! The volume's identity file, created at the first start.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use standby_core::{ClusterId, VolumeId};
use uuid::Uuid;

use super::checksummed::{self, Dir, Record};
use super::error::VolumeError;
use super::files::{IDENTITY_FILE, LOCK_FILE};

/// The interface of a volume whose identity names none.
pub(super) const DEFAULT_INTERFACE: &str = "etcd";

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
    /// The interface whose data the volume holds, unless it is etcd. Only version 2 has it, so that
    /// a build that knows only etcd refuses the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
}

impl Record for Identity {
    const MAGIC: &'static str = "standby-identity";
    const VERSIONS: RangeInclusive<u32> = 1..=2;

    fn version(&self) -> u32 {
        if self.interface.is_some() { 2 } else { 1 }
    }
}

/// Generates a volume ID of 16 hexadecimal digits. The UUID's halves are mixed so that its fixed
/// version bits become random too.
fn random_volume_id() -> VolumeId {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    VolumeId(format!("{:016x}", high ^ low.rotate_left(32)))
}

/// Fails if a directory without an identity holds data.
pub(super) fn check_empty(dir: Dir<'_>) -> Result<(), VolumeError> {
    let names = dir.disk.list();
    let names = names.map_err(VolumeError::io("list", dir.path))?;
    let is_data = |name: &String| {
        !IGNORED_ENTRIES.contains(&name.as_str()) && !checksummed::is_temp_file(name)
    };
    names.into_iter().find(is_data).map_or(Ok(()), |found| {
        let path = dir.path.to_owned();
        Err(VolumeError::IdentityMissing { path, found })
    })
}

impl Identity {
    /// The identity of a new etcd volume.
    pub(super) fn new(node_name: &str) -> Self {
        Self {
            volume: random_volume_id(),
            cluster_id: None,
            node_name: node_name.to_owned(),
            view_stored: false,
            interface: None,
        }
    }

    /// The interface whose data the volume holds.
    #[must_use]
    pub fn interface_name(&self) -> &str {
        self.interface.as_deref().unwrap_or(DEFAULT_INTERFACE)
    }

    /// This identity, for the data of `interface`.
    #[must_use]
    pub fn with_interface(self, interface: &str) -> Self {
        let interface = (interface != DEFAULT_INTERFACE).then(|| interface.to_owned());
        Self { interface, ..self }
    }

    /// This identity, with a new random volume ID.
    #[must_use]
    pub fn renewed(self) -> Self {
        let volume = random_volume_id();
        Self { volume, ..self }
    }

    /// Reads the identity, and checks that the volume holds the data of `interface`.
    pub(super) fn read(dir: Dir<'_>, interface: &str) -> Result<Option<Self>, VolumeError> {
        let Some(identity) = checksummed::read::<Self>(dir, IDENTITY_FILE)? else {
            return Ok(None);
        };
        let actual = identity.interface_name();
        if actual != interface {
            return Err(VolumeError::OtherInterface {
                actual: actual.to_owned(),
                given: interface.to_owned(),
            });
        }
        Ok(Some(identity))
    }

    pub(super) fn write(&self, dir: Dir<'_>) -> Result<(), VolumeError> {
        checksummed::write(dir, IDENTITY_FILE, self)
    }

    /// Creates the identity of an empty directory.
    pub(super) fn create(
        dir: Dir<'_>,
        node_name: &str,
        interface: &str,
    ) -> Result<Self, VolumeError> {
        check_empty(dir)?;
        let identity = Self::new(node_name).with_interface(interface);
        identity.write(dir)?;
        Ok(identity)
    }
}
