//! The files of the store. They are behind traits so that tests and the simulator can lose
//! unsynced data.

mod directory;
#[cfg(any(test, feature = "memory"))]
mod memory;

use std::fmt::Write as _;
use std::io;
use std::sync::Arc;

use standby_zeo_protocol::{Oid, Tid};

pub use directory::Directory;
#[cfg(any(test, feature = "memory"))]
pub use memory::MemoryFiles;

/// The name of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileName {
    /// A record file.
    Records(u32),
    /// A stage.
    Stage(u64),
    /// The blob of one revision.
    Blob(Oid, Tid),
}

impl FileName {
    /// The ID of a record file.
    pub(crate) fn records_id(self) -> Option<u32> {
        match self {
            Self::Records(id) => Some(id),
            Self::Stage(_) | Self::Blob(..) => None,
        }
    }
}

/// An open file. It stays readable after it is removed.
pub trait File: Send + Sync {
    /// Writes all of `bytes` at `offset`.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Fills `bytes` from `offset`.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;

    /// Fills `bytes` from `offset` if that needs no disk access, and returns whether it did.
    fn read_cached_at(&self, bytes: &mut [u8], offset: u64) -> bool;

    /// Shortens the file, or extends it with zeros.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// The file's length.
    fn size(&self) -> io::Result<u64>;
}

/// The store's directory. Nothing is durable before [`FileSystem::sync`].
pub trait FileSystem: Send + Sync + 'static {
    /// Creates an empty file. An existing file is unlinked, not truncated.
    fn create(&self, name: FileName) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file.
    fn open(&self, name: FileName) -> io::Result<Arc<dyn File>>;

    /// Gives the file `from` the second name `to`, replacing any file there.
    fn link(&self, from: FileName, to: FileName) -> io::Result<()>;

    /// Removes a file, if it exists.
    fn remove(&self, name: FileName) -> io::Result<()>;

    /// Whether all blobs are the store's own. Otherwise another site may need them, and only a pack
    /// removes any.
    fn owns_blobs(&self) -> bool {
        true
    }

    /// Removes all blobs.
    fn remove_blobs(&self) -> io::Result<()>;

    /// Removes the directories that no longer lead to a blob. One that cannot be removed stays.
    fn remove_empty_directories(&self) {}

    /// Lists the record files and stages.
    fn list(&self) -> io::Result<Vec<FileName>>;

    /// Makes the contents and names of these files durable.
    fn sync(&self, names: &[FileName]) -> io::Result<()>;
}

pub(crate) fn ignore_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The path of a blob in ZODB's bushy layout, relative to the blob directory.
pub fn blob_path(oid: Oid, tid: Tid) -> String {
    let mut path = String::with_capacity(64);
    // Writing to a string cannot fail.
    for byte in oid.to_bytes() {
        let _ = write!(path, "0x{byte:02x}/");
    }
    let _ = write!(path, "{tid}.blob");
    path
}
