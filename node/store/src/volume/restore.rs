//! Records that the volume's state comes from a backup, and whether all of it has arrived.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::checksummed::{self, Record};
use super::directory::Volume;
use super::error::VolumeError;

pub(super) const RESTORE_FILE: &str = "restore";

/// The contents of the restore file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Restore {
    /// The state may be partial, so no node may start.
    Unfinished,
    /// The state is whole and durable.
    Finished {
        /// The format level that the state may use.
        level: u32,
        /// The cluster whose archive was restored; `None` for an imported snapshot.
        source: Option<String>,
        /// The state's etcd revision or last ZEO transaction ID at the end of the restore. Releases up
        /// to 0.10.0 neither write nor read it.
        mark: Option<u64>,
        /// What the source held when it was copied. Those releases lack this too.
        #[serde(skip_serializing_if = "Option::is_none")]
        fingerprint: Option<String>,
        /// The time of the last restored write, in milliseconds since 1970, if it is known.
        #[serde(rename = "lastWriteMs", skip_serializing_if = "Option::is_none")]
        last_write_ms: Option<u64>,
    },
}

impl Record for Restore {
    const MAGIC: &'static str = "standby-restore";
    const VERSIONS: RangeInclusive<u32> = 1..=1;
}

impl Volume {
    /// Returns the restore file's contents; `None` if no restore ever began.
    ///
    /// # Errors
    /// [`VolumeError::Damaged`] or [`VolumeError::Version`] if the file cannot be read.
    pub fn load_restore(&self) -> Result<Option<Restore>, VolumeError> {
        checksummed::read(self.dir(), RESTORE_FILE)
    }

    /// Atomically and durably replaces the restore file.
    ///
    /// # Errors
    /// [`VolumeError::Io`].
    pub fn store_restore(&mut self, restore: &Restore) -> Result<(), VolumeError> {
        checksummed::write(self.dir(), RESTORE_FILE, restore)
    }

    /// Durably removes the restore file, so that a node may start. The state must be gone by then.
    ///
    /// # Errors
    /// [`VolumeError::Io`].
    pub fn remove_restore(&mut self) -> Result<(), VolumeError> {
        let dir = self.dir();
        let removed = dir.disk.remove(RESTORE_FILE);
        let synced = removed.and_then(|()| dir.disk.sync_dir());
        synced.map_err(VolumeError::io("remove", &dir.path.join(RESTORE_FILE)))
    }
}
