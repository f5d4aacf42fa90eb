//! A small file system for disk-full tests.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _};
use std::path::Path;
use std::process::Command;

/// The file that [`Tmpfs::fill`] writes.
const BALLAST: &str = "ballast";

/// A tmpfs of a fixed size on a temporary directory, unmounted on drop.
pub struct Tmpfs {
    dir: tempfile::TempDir,
}

impl Tmpfs {
    /// Mounts a tmpfs of `size_mib` MiB.
    ///
    /// # Panics
    /// If mounting fails, so that a disk-full test cannot pass without running.
    #[must_use]
    pub fn mount(size_mib: u64) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size_mib}m"), "none"])
            .arg(dir.path())
            .output()
            .expect("disk-full tests need the `mount` program");
        assert!(
            mount.status.success(),
            "disk-full tests mount a tmpfs; run them as root or under \
             `unshare --map-root-user --mount`: {}",
            String::from_utf8_lossy(&mount.stderr).trim()
        );
        Self { dir }
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Uses up `bytes` of space until [`Tmpfs::free`] is called. Stops early if the file system is
    /// full, since a running node may be preallocating log segments at the same time.
    pub fn fill(&self, bytes: u64) -> io::Result<()> {
        let mut ballast = File::create(self.path().join(BALLAST))?;
        let mut zeros = BufReader::with_capacity(1 << 20, io::repeat(0).take(bytes));
        match io::copy(&mut zeros, &mut ballast) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error),
            _ => Ok(()),
        }
    }

    /// Frees the space that [`Tmpfs::fill`] used.
    pub fn free(&self) -> io::Result<()> {
        fs::remove_file(self.path().join(BALLAST))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let umount = Command::new("umount")
            .arg("--lazy")
            .arg(self.path())
            .status();
        assert!(
            umount.is_ok_and(|status| status.success()) || std::thread::panicking(),
            "cannot unmount {}",
            self.path().display()
        );
    }
}
