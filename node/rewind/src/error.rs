//! Why a rewind was refused, or failed.

use std::path::PathBuf;

/// A result with [`Error`].
pub type Result<T> = std::result::Result<T, Error>;

/// The failure of a rewind. Each message names the cause, and the caller adds any advice that needs
/// the cluster's name.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The history no longer has the target, but a backup may.
    #[error("{0}")]
    Gone(String),
    /// The target is later than the last write.
    #[error("{0}")]
    Future(String),
    /// Some of the data cannot be read.
    #[error("{0}")]
    Damaged(String),
    /// The writes do not fit.
    #[error("{0}")]
    NoSpace(String),
    /// Another client has changed a key since the difference was saved.
    #[error("{0}")]
    Conflict(String),
    /// The request is unsafe, or does not apply in the cluster's state.
    #[error("{0}")]
    Refused(String),
    /// The etcd user is unknown, or lacks a permission.
    #[error("{0}")]
    Denied(String),
    /// A request or response exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The connection broke, or its node does not serve.
    #[error("cannot reach the primary: {0}")]
    Unavailable(String),
    /// A local file is unusable.
    #[error("{}: {cause}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The failure.
        cause: std::io::Error,
    },
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}
