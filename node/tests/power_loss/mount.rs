//! Mounts a [`Disk`].
//!
//! The test process serves the mount, so it must never access it: if it were killed meanwhile, it
//! would wait forever for its own reply.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use fuser::{BackgroundSession, Config, MountOption, SessionACL};
use parking_lot::{Mutex, MutexGuard};
use tempfile::{NamedTempFile, TempDir};

use crate::disk::Disk;
use crate::fuse::{Server, VOLUME};

/// Unmounts on drop. If the process is killed, `fusermount3` does.
pub struct Mount {
    disk: Arc<Mutex<Disk>>,
    _session: BackgroundSession,
    dir: TempDir,
}

impl Mount {
    pub fn new() -> Result<Self> {
        Self::of_type("disk")
    }

    /// A mount that the kernel lists as the FUSE file system `name`.
    pub fn of_type(name: &str) -> Result<Self> {
        let mounted = Self::on_loop_device(name);
        mounted.context("power-loss tests need root, /dev/fuse, fusermount3 and a loop device")
    }

    /// The kernel passes `syncfs` on only to a mount that names a block device. It stays unused.
    fn on_loop_device(name: &str) -> Result<Self> {
        let backing = NamedTempFile::new()?;
        let dir = TempDir::new()?;
        backing.as_file().set_len(1 << 20)?;
        let device = losetup(&["--find", "--show", &backing.path().to_string_lossy()])?;
        let mut config = Config::default();
        config.acl = SessionACL::All;
        config.mount_options = vec![
            MountOption::FSName(device.clone()),
            MountOption::Subtype(name.to_owned()),
            MountOption::CUSTOM("blkdev".to_owned()),
            MountOption::AutoUnmount,
        ];
        let disk = Arc::default();
        let session = fuser::spawn_mount(Server(Arc::clone(&disk)), dir.path(), &config);
        // This takes effect when the mount releases the device.
        losetup(&["--detach", &device])?;
        Ok(Self {
            disk,
            _session: session?,
            dir,
        })
    }

    /// The disk's top directory.
    pub fn volume(&self) -> PathBuf {
        self.dir.path().join(VOLUME)
    }

    pub fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    pub fn has_failed(&self) -> bool {
        self.disk().failed_at.is_some()
    }
}

fn losetup(arguments: &[&str]) -> Result<String> {
    let output = Command::new("losetup").args(arguments).output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
