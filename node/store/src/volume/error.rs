//! The errors of a volume.

use std::io;
use std::path::{Path, PathBuf};

use standby_core::{ClusterId, FOREIGN_VOLUME_MESSAGE, OTHER_INTERFACE_MESSAGE};

use super::files::{IDENTITY_FILE, LOCK_FILE};

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// An I/O error. After a failed write the process must exit.
    #[error("data directory: cannot {operation} {}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Another process holds the directory's lock.
    #[error(
        "data directory {} is in use by another process (lock file {LOCK_FILE:?} is held); give \
         each node its own directory",
        path.display()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A file is corrupt.
    #[error("data directory: {} is damaged: {reason}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Which check failed.
        reason: String,
    },
    /// A file was written in a newer format.
    #[error("data directory: {} has format version {found}, but this build supports {known}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// The version in the file.
        found: u32,
        /// The version this build supports.
        known: u32,
    },
    /// The directory holds data but no identity, so its owner is unknown.
    #[error("data directory {} contains {found:?} but no {IDENTITY_FILE:?} file", path.display())]
    IdentityMissing {
        /// The directory.
        path: PathBuf,
        /// One of the directory's entries.
        found: String,
    },
    /// A salvage was given a directory that no node has used.
    #[error("{} is not a node's data directory", path.display())]
    NoVolume {
        /// The directory.
        path: PathBuf,
    },
    /// The volume belongs to another cluster.
    #[error("{FOREIGN_VOLUME_MESSAGE} {actual}, not {given}; its data is left untouched")]
    OtherCluster {
        /// The cluster in the volume's identity.
        actual: ClusterId,
        /// The requested cluster.
        given: ClusterId,
    },
    /// The volume holds the data of another client protocol.
    #[error(
        "{OTHER_INTERFACE_MESSAGE}: {actual}, not {given}; its data is left untouched. Use the \
         interface {actual}. If its file `identity` was written by hand, `standby-node repair` \
         corrects it"
    )]
    OtherInterface {
        /// The interface in the volume's identity.
        actual: String,
        /// The requested interface.
        given: String,
    },
}

impl VolumeError {
    pub(crate) fn io<'a>(
        operation: &'static str,
        path: &'a Path,
    ) -> impl FnOnce(io::Error) -> Self + use<'a> {
        move |source| Self::Io {
            operation,
            path: path.to_owned(),
            source,
        }
    }
}
