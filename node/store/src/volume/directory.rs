//! The open volume: its lock, its identity and the adopted view.

use std::fmt;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use standby_core::{ClusterId, VolumeId};

use super::checksummed::Dir;
use super::error::VolumeError;
use super::files::{self, LOCK_FILE, STATE_FILE};
use super::identity::{self, DEFAULT_INTERFACE, Identity};
use super::slots::{self, Slots};
use super::state::{LEVEL_MIN, State, StoredView};
use crate::disk::{DirectoryDisk, Disk, create_directory};

/// A data directory, locked by this process until the value is dropped.
pub struct Volume {
    pub(super) path: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
    identity: Identity,
    /// State of the view file's slots, or `None` if not yet read.
    slots: Option<Slots>,
    /// The format level that is written with the view.
    level: u32,
    _lock: Option<File>,
}

impl fmt::Debug for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Volume")
            .field("path", &self.path)
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl Volume {
    /// Whether the volume that was opened at `path` is known to have been removed.
    #[must_use]
    pub fn is_removed(path: &Path) -> bool {
        files::is_volume_removed(path)
    }

    /// Whether `path` holds a volume, which may be damaged.
    #[must_use]
    pub fn exists(path: &Path) -> bool {
        files::is_volume(path)
    }

    /// Like [`Volume::open_for`], for etcd.
    pub fn open(path: &Path, node_name: &str) -> Result<Self, VolumeError> {
        Self::open_for(path, node_name, DEFAULT_INTERFACE)
    }

    /// Locks the directory for this process. A new one is created and given an identity, which
    /// permanently binds it to `interface`.
    ///
    /// # Errors
    /// [`VolumeError::InUse`], [`VolumeError::OtherInterface`] or [`VolumeError::Io`].
    /// [`VolumeError::Damaged`], [`VolumeError::Version`] or [`VolumeError::IdentityMissing`] if
    /// the identity cannot be read.
    pub fn open_for(path: &Path, node_name: &str, interface: &str) -> Result<Self, VolumeError> {
        create_directory(path).map_err(VolumeError::io("create", path))?;
        let disk = DirectoryDisk::open(path).map_err(VolumeError::io("open", path))?;
        // Refuse a foreign volume before creating even the lock file.
        let dir = Dir { disk: &disk, path };
        if Identity::read(dir, interface)?.is_none() && !path.join(LOCK_FILE).exists() {
            identity::check_empty(dir)?;
        }
        let lock = lock(path)?;
        // A killed process may have left names that are visible but not durable.
        disk.sync_dir().map_err(VolumeError::io("sync", path))?;
        let volume = Self::begin(Arc::new(disk), path, node_name, interface, Some(lock))?;
        volume.finish_log_replacement()?;
        Ok(volume)
    }

    /// Like [`Volume::open`], on the given disk and without locking. `path` is used in errors and
    /// to locate the log and the engine.
    ///
    /// # Errors
    /// Like [`Volume::open`], except for [`VolumeError::InUse`].
    pub fn open_on(disk: Arc<dyn Disk>, path: &Path, node_name: &str) -> Result<Self, VolumeError> {
        Self::begin(disk, path, node_name, DEFAULT_INTERFACE, None)
    }

    fn begin(
        disk: Arc<dyn Disk>,
        path: &Path,
        node_name: &str,
        interface: &str,
        lock: Option<File>,
    ) -> Result<Self, VolumeError> {
        let dir = Dir {
            disk: disk.as_ref(),
            path,
        };
        let identity = match Identity::read(dir, interface)? {
            Some(identity) => identity,
            None => Identity::create(dir, node_name, interface)?,
        };
        let mut volume = Self::new(disk, path, identity, lock);
        if volume.identity.node_name != node_name {
            let identity = Identity {
                node_name: node_name.to_owned(),
                ..volume.identity.clone()
            };
            volume.replace_identity(identity)?;
        }
        Ok(volume)
    }

    pub(super) fn new(
        disk: Arc<dyn Disk>,
        path: &Path,
        identity: Identity,
        lock: Option<File>,
    ) -> Self {
        Self {
            path: path.to_owned(),
            disk,
            identity,
            slots: None,
            level: LEVEL_MIN,
            _lock: lock,
        }
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of the write-ahead log.
    #[must_use]
    pub fn log_dir(&self) -> PathBuf {
        self.path.join("log")
    }

    /// The directory of the engine.
    #[must_use]
    pub fn engine_dir(&self) -> PathBuf {
        self.path.join("engine")
    }

    /// The directory in which a corrupt engine is quarantined.
    #[must_use]
    pub fn damaged_engine_dir(&self) -> PathBuf {
        self.path.join("engine.damaged")
    }

    /// The volume's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Durably and permanently binds the volume to a cluster.
    ///
    /// # Errors
    /// [`VolumeError::OtherCluster`] if it is already bound to another cluster.
    pub fn bind(&mut self, cluster_id: &ClusterId) -> Result<(), VolumeError> {
        match &self.identity.cluster_id {
            Some(actual) if actual == cluster_id => Ok(()),
            Some(actual) => Err(VolumeError::OtherCluster {
                actual: actual.clone(),
                given: cluster_id.clone(),
            }),
            None => {
                let cluster_id = Some(cluster_id.clone());
                self.replace_identity(Identity {
                    cluster_id,
                    ..self.identity.clone()
                })
            }
        }
    }

    /// Durably gives the volume a new random ID, so that the cluster treats it as a new, empty
    /// volume. Call it when the volume has lost acknowledged entries (V11), before truncating or
    /// resetting the log.
    pub fn renew_identity(&mut self) -> Result<VolumeId, VolumeError> {
        self.replace_identity(self.identity.clone().renewed())?;
        Ok(self.identity.volume.clone())
    }

    /// Returns the last adopted view with its addresses, or `None` if none was ever stored.
    ///
    /// # Errors
    /// [`VolumeError::Damaged`] if the file is corrupt, or missing although a view was stored.
    pub fn load_view(&self) -> Result<Option<StoredView>, VolumeError> {
        Ok(self.read_view()?.map(|(state, _)| state.into_view()))
    }

    /// Returns the stored format level, or [`LEVEL_MIN`] if that is higher.
    ///
    /// # Errors
    /// Like [`Volume::load_view`].
    pub fn load_level(&self) -> Result<u32, VolumeError> {
        let state = self.read_view()?;
        Ok(state.map_or(LEVEL_MIN, |(state, _)| state.level().max(LEVEL_MIN)))
    }

    /// Raises the format level that the next [`Volume::store_view`] stores. It never decreases.
    pub fn raise_level(&mut self, level: u32) {
        self.level = self.level.max(level);
    }

    /// Stores the view again if it was stored with a lower format level.
    ///
    /// # Errors
    /// Like [`Volume::store_view`].
    pub fn store_level(&mut self) -> Result<(), VolumeError> {
        match self.read_view()? {
            Some((state, _)) if state.level() < self.level => self.store_view(&state.into_view()),
            _ => Ok(()),
        }
    }

    /// After [`Volume::store_view`], the format level that it stored.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    fn read_view(&self) -> Result<Option<(State, Slots)>, VolumeError> {
        let found = slots::read(self.dir())?;
        if found.is_none() && self.identity.view_stored {
            let path = self.path.join(STATE_FILE);
            let reason = "the file is missing, although a view was adopted".to_owned();
            return Err(VolumeError::Damaged { path, reason });
        }
        Ok(found)
    }

    /// Durably stores the adopted view. This must precede any action in its epoch (V2).
    ///
    /// # Errors
    /// After [`VolumeError::Io`] the process must exit.
    pub fn store_view(&mut self, stored: &StoredView) -> Result<(), VolumeError> {
        let known = match self.slots.take() {
            Some(slots) => Some(slots),
            None => self.read_view()?.map(|(state, slots)| {
                self.raise_level(state.level());
                slots
            }),
        };
        let state = State::new(stored.clone(), self.level);
        self.slots = Some(match known {
            Some(mut slots) => {
                slots.store(self.dir(), state)?;
                slots
            }
            None => Slots::create(self.dir(), state)?,
        });
        if !self.identity.view_stored {
            self.replace_identity(Identity {
                view_stored: true,
                ..self.identity.clone()
            })?;
        }
        Ok(())
    }

    /// Rewrites and syncs the stored view. If the previous process exited on a failed fsync, the
    /// view may exist only in the page cache.
    ///
    /// # Errors
    /// After [`VolumeError::Io`] the process must exit.
    pub fn ensure_view_durable(&mut self) -> Result<(), VolumeError> {
        match self.read_view()? {
            Some((_, slots)) => slots.rewrite(self.dir()),
            None => Ok(()),
        }
    }

    /// Copies the last stored view to the other slot if needed, so that it survives the corruption
    /// of either. Call it when idle.
    ///
    /// # Errors
    /// After [`VolumeError::Io`] the process must exit.
    pub fn mirror_view(&mut self) -> Result<(), VolumeError> {
        let Some(mut slots) = self.slots.take() else {
            return Ok(());
        };
        slots.mirror(self.dir())?;
        self.slots = Some(slots);
        Ok(())
    }

    pub(super) fn dir(&self) -> Dir<'_> {
        Dir {
            disk: self.disk.as_ref(),
            path: &self.path,
        }
    }

    pub(super) fn replace_identity(&mut self, identity: Identity) -> Result<(), VolumeError> {
        identity.write(self.dir())?;
        self.identity = identity;
        Ok(())
    }
}

pub(super) fn lock(path: &Path) -> Result<File, VolumeError> {
    let name = path.join(LOCK_FILE);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&name)
        .map_err(VolumeError::io("open", &name))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(VolumeError::InUse {
            path: path.to_owned(),
        }),
        Err(TryLockError::Error(source)) => Err(VolumeError::io("lock", &name)(source)),
    }
}
