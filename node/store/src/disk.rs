//! The file operations used by the log and the volume's metadata files. They are traits so that
//! tests can inject I/O errors, torn writes and the loss of unsynced data.
//!
//! The real implementation uses `pwrite` and `fdatasync` and never retries: after a failed write or
//! sync the file's contents are unknown, and the process must exit.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// An open file. All methods may be called from several threads.
pub trait DiskFile: Send + Sync {
    /// Writes all of `bytes` at `offset`. Not durable before [`DiskFile::sync`].
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Reads into `bytes` from `offset` until it is full or the file ends. Returns the bytes read.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Makes everything written to this file durable.
    fn sync(&self) -> io::Result<()>;

    /// The file's length in bytes.
    fn size(&self) -> io::Result<u64>;
}

/// A directory of files.
pub trait Disk: Send + Sync {
    /// Lists the file names.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file. Its name is durable after [`Disk::sync_dir`].
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file. Durable after [`Disk::sync_dir`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Durable after [`Disk::sync_dir`].
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Fsyncs the directory, making creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// Whether the disk is known to have less than `bytes` of free space.
    fn lacks(&self, _bytes: u64) -> bool {
        false
    }
}

/// A [`Disk`] backed by a real directory.
#[derive(Debug)]
pub struct DirectoryDisk {
    path: PathBuf,
}

impl DirectoryDisk {
    /// Opens the directory, creating it durably if it is missing.
    pub fn open(path: &Path) -> io::Result<Self> {
        create_directory(path)?;
        Ok(Self {
            path: path.to_owned(),
        })
    }
}

/// Creates a directory if it is missing, and fsyncs its parent.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(path)?;
    match path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        Some(parent) => sync_directory(parent),
        None => Ok(()),
    }
}

/// Treats a missing file as success.
pub(crate) fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Fsyncs a directory.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

impl Disk for DirectoryDisk {
    fn lacks(&self, bytes: u64) -> bool {
        disk_space(&self.path).is_ok_and(|space| space.free_bytes < bytes)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(self.path.join(name))?;
        Ok(Arc::new(file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(self.path.join(name))?;
        Ok(Arc::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        sync_directory(&self.path)
    }
}

impl DiskFile for File {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, offset)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut total = 0;
        while total < bytes.len() {
            match FileExt::read_at(self, &mut bytes[total..], offset + total as u64) {
                Ok(0) => break,
                Ok(count) => total += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

/// Size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Total size in bytes.
    pub total_bytes: u64,
    /// Bytes available to this process, excluding blocks reserved for root.
    pub free_bytes: u64,
    /// The number of files and directories that it can hold.
    pub inodes: Inodes,
}

/// The inodes of a file system. Running out of them fails like a full disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inodes {
    /// Zero if the file system has no limit.
    pub total: u64,
    /// Those available to this process.
    pub free: u64,
}

impl Inodes {
    /// Enough for any one operation, such as a blob with all its directories.
    const ONE_OPERATION: u64 = 16;
    const RESERVE_DIVISOR: u64 = 16;
    const RESERVE_MIN: u64 = 256;
    const RESERVE_MAX: u64 = 8_192;

    /// What blobs must leave for the log, the engine and a pack.
    #[must_use]
    pub fn reserve(self) -> u64 {
        (self.total / Self::RESERVE_DIVISOR).clamp(Self::RESERVE_MIN, Self::RESERVE_MAX)
    }

    /// Whether `count` are free.
    #[must_use]
    pub fn has(self, count: u64) -> bool {
        self.total == 0 || self.free >= count
    }

    /// Whether even one more blob may reach the reserve.
    #[must_use]
    pub fn are_low(self) -> bool {
        !self.has(self.reserve() + Self::ONE_OPERATION)
    }

    /// Whether any write may fail.
    #[must_use]
    pub fn are_exhausted(self) -> bool {
        !self.has(Self::ONE_OPERATION)
    }
}

/// Returns the size and free space of the file system that holds `path`.
pub fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let stat = rustix::fs::statvfs(path)?;
    Ok(DiskSpace {
        total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        inodes: Inodes {
            total: stat.f_files,
            free: stat.f_favail,
        },
    })
}

/// The length of `bytes` without their trailing zeros, of which preallocated files have many MiB.
pub(crate) fn used_len(bytes: &[u8]) -> usize {
    let (_, blocks) = bytes.as_rchunks::<64>();
    let zero_blocks = blocks.iter().rev().take_while(|block| **block == [0; 64]);
    let rest = &bytes[..bytes.len() - 64 * zero_blocks.count()];
    let last = rest.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last + 1)
}

/// Drops a range's clean pages from the cache and starts writing its dirty ones, as far as the
/// system allows. Without `len`, the range ends with the file.
#[cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "no fadvise")
)]
pub(crate) fn evict(file: &File, from: u64, len: Option<NonZeroU64>) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, from, len, rustix::fs::Advice::DontNeed);
}

#[cfg(test)]
mod tests;
