//! The changes that a salvage (`standby-node repair`) makes to a volume. Each keeps what it replaces,
//! as `NAME.damaged`.

use std::fs;
use std::io::{self, Read as _, Seek as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checksummed::{self, Dir};
use super::directory::{Volume, lock};
use super::error::VolumeError;
use super::feed::FEED_FILE;
use super::files::{IDENTITY_FILE, STATE_FILE};
use super::identity::Identity;
use super::restore::RESTORE_FILE;
use crate::disk::{DirectoryDisk, sync_directory, unless_missing};
use crate::engine::FjallEngine;

/// The directory in which a replacement of the log is written.
const NEW_LOG_DIR: &str = "log.new";
/// The directory in which a replacement of the state is written.
const NEW_STATE_DIR: &str = "engine.new";
/// The name under which a replaced state is kept. It cannot be `engine`, because a node removes
/// `engine.damaged`.
const OLD_STATE: &str = "old-engine";

/// The name under which the records are kept that a salvage cannot use.
const DROPPED_RECORDS: &str = "records";

/// Some bytes of a file. A range that ends at `u64::MAX` includes all that follow its start.
pub type FileRange = (PathBuf, Range<u64>);

/// A small file that a start needs, besides the identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataFile {
    /// The adopted view.
    View,
    /// The feed's settings.
    Feed,
    /// The record of a restore.
    Restore,
}

impl MetadataFile {
    /// The file's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::View => STATE_FILE,
            Self::Feed => FEED_FILE,
            Self::Restore => RESTORE_FILE,
        }
    }
}

impl Volume {
    /// Locks the volume of any interface, and also returns whether its identity is intact. If it is not,
    /// the volume gets a new identity in memory only.
    ///
    /// # Errors
    /// [`VolumeError::NoVolume`], [`VolumeError::InUse`], [`VolumeError::Version`] or
    /// [`VolumeError::Io`].
    pub fn open_for_repair(path: &Path) -> Result<(Self, bool), VolumeError> {
        if !Self::exists(path) {
            let path = path.to_owned();
            return Err(VolumeError::NoVolume { path });
        }
        let disk = DirectoryDisk::open(path).map_err(VolumeError::io("open", path))?;
        let lock = lock(path)?;
        let stored = match checksummed::read(Dir { disk: &disk, path }, IDENTITY_FILE) {
            Err(VolumeError::Damaged { .. }) => None,
            read => read?,
        };
        let is_intact = stored.is_some();
        let identity = stored.unwrap_or_else(|| Identity::new(""));
        let volume = Self::new(Arc::new(disk), path, identity, Some(lock));
        volume.finish_log_replacement()?;
        Ok((volume, is_intact))
    }

    /// Durably replaces the identity.
    pub fn repair_identity(&mut self, identity: Identity) -> Result<(), VolumeError> {
        let file = self.path.join(IDENTITY_FILE);
        let kept = self.kept_as(IDENTITY_FILE);
        unless_missing(fs::copy(file, &kept).map(drop)).map_err(VolumeError::io("write", &kept))?;
        self.replace_identity(identity)
    }

    /// Durably renames a file to `NAME.damaged`, if it exists.
    pub fn set_aside(&self, file: MetadataFile) -> Result<(), VolumeError> {
        self.rename(&self.path.join(file.name()), &self.kept_as(file.name()))
    }

    /// Returns the directory in which to write a new log. Removes what an earlier attempt left there.
    pub fn begin_log_replacement(&self) -> Result<PathBuf, VolumeError> {
        let dir = self.path.join(NEW_LOG_DIR);
        unless_missing(fs::remove_dir_all(&dir)).map_err(VolumeError::io("remove", &dir))?;
        Ok(dir)
    }

    /// Replaces the log with the new one, which must be durable. Returns where the old log is kept.
    pub fn replace_log(&self) -> Result<PathBuf, VolumeError> {
        let kept = self.kept_as("log");
        self.rename(&self.log_dir(), &kept)?;
        self.finish_log_replacement()?;
        Ok(kept)
    }

    /// Does the second rename of [`Volume::replace_log`]. Opening a volume also calls this, because it
    /// would find no log if the salvage was interrupted between the two renames.
    pub(super) fn finish_log_replacement(&self) -> Result<(), VolumeError> {
        let log = self.log_dir();
        let new = self.path.join(NEW_LOG_DIR);
        if new.exists() && !log.exists() {
            return self.rename(&new, &log);
        }
        Ok(())
    }

    /// Returns the directory in which to write a new state. Removes what an earlier attempt left there.
    pub fn begin_state_replacement(&self) -> Result<PathBuf, VolumeError> {
        let dir = self.path.join(NEW_STATE_DIR);
        unless_missing(fs::remove_dir_all(&dir)).map_err(VolumeError::io("remove", &dir))?;
        Ok(dir)
    }

    /// Atomically replaces the engine in `dir` with the new state, which must be durable. Returns where
    /// the old engine is kept.
    pub fn replace_engine(&self, dir: &Path) -> Result<PathBuf, VolumeError> {
        let kept = self.kept_as(OLD_STATE);
        FjallEngine::replace_keeping(dir, &self.path.join(NEW_STATE_DIR), &kept)
            .map_err(VolumeError::io("replace", dir))?;
        Ok(kept)
    }

    /// Replaces the state with the quarantined one, and keeps the replaced state.
    pub fn restore_quarantined(&self) -> Result<(), VolumeError> {
        self.rename(&self.engine_dir(), &self.kept_as("unfinished-engine"))?;
        self.rename(&self.damaged_engine_dir(), &self.engine_dir())
    }

    /// Durably saves parts of the state's files in a new directory, which it returns. A whole file is only
    /// linked, so the state may remove it, but must not change it.
    pub fn keep_records(&self, parts: &[FileRange]) -> Result<PathBuf, VolumeError> {
        let kept = self.kept_as(DROPPED_RECORDS);
        fs::create_dir(&kept).map_err(VolumeError::io("create", &kept))?;
        for part in parts {
            save(part, &kept).map_err(VolumeError::io("keep a copy of", &part.0))?;
        }
        let synced = sync_directory(&kept).and_then(|()| sync_directory(&self.path));
        synced.map_err(VolumeError::io("sync", &kept))?;
        Ok(kept)
    }

    /// Like [`Volume::keep_records`], but moves the whole state, so that the node starts with an empty one.
    pub fn keep_state(&self) -> Result<PathBuf, VolumeError> {
        let kept = self.kept_as(DROPPED_RECORDS);
        self.rename(&self.engine_dir(), &kept)?;
        Ok(kept)
    }

    /// Renames any quarantined state, so that a node does not remove it.
    pub fn keep_quarantined(&self) -> Result<(), VolumeError> {
        self.rename(
            &self.damaged_engine_dir(),
            &self.kept_as("quarantined-engine"),
        )
    }

    /// Says which files a salvage has left in the volume at `path`, if any, for a message about a full disk.
    #[must_use]
    pub fn describe_kept(path: &Path) -> Option<String> {
        let entries = fs::read_dir(path).ok()?.flatten();
        // The node manages its quarantine itself, and the small files free no space.
        let mut names: Vec<_> = entries
            .filter(|entry| entry.path().is_dir())
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name.contains(".damaged") && !name.starts_with("engine."))
            .collect();
        names.sort();
        (!names.is_empty()).then(|| {
            format!(
                "a salvage has kept {} in the data directory, which the node never reads; move \
                 that elsewhere to free space",
                names.join(", ")
            )
        })
    }

    /// An unused path for the damaged `name`.
    fn kept_as(&self, name: &str) -> PathBuf {
        let mut path = self.path.join(format!("{name}.damaged"));
        let mut number = 1;
        while path.exists() {
            number += 1;
            path = self.path.join(format!("{name}.damaged-{number}"));
        }
        path
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), VolumeError> {
        unless_missing(fs::rename(from, to)).map_err(VolumeError::io("rename", from))?;
        sync_directory(&self.path).map_err(VolumeError::io("sync", &self.path))
    }
}

fn save((file, range): &FileRange, dir: &Path) -> io::Result<()> {
    let path = dir.join(file.file_name().unwrap_or_default());
    if *range == (0..u64::MAX) {
        return fs::hard_link(file, path);
    }
    let mut source = fs::File::open(file)?;
    source.seek(io::SeekFrom::Start(range.start))?;
    let mut copy = fs::File::create(path.with_added_extension(format!("from-{}", range.start)))?;
    io::copy(&mut source.take(range.end - range.start), &mut copy)?;
    copy.sync_all()
}
