//! Why a file cannot be read.

use std::io;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading failed.
    #[error("cannot read the file: {0}")]
    Io(io::Error),
    /// Neither meta page has bbolt's magic number.
    #[error("the file is not a bbolt database, which is the format of etcd's snapshots")]
    NotBbolt,
    /// The file has an unknown format version.
    #[error("the file has bbolt format {0}, but only format 2 is supported")]
    Version(u32),
    /// The file ends before its last page.
    #[error("the file is truncated: it has {found} bytes, but its pages take {needed}")]
    Truncated {
        /// The file's size.
        found: u64,
        /// The size that its meta page implies.
        needed: u64,
    },
    /// The trailing checksum is wrong.
    #[error("the file is damaged: its SHA-256 checksum does not match its contents")]
    Checksum,
    /// A page breaks the format.
    #[error("the file is damaged: page {page} {problem}")]
    Damaged {
        /// The page's ID.
        page: u64,
        /// What is wrong with it.
        problem: &'static str,
    },
}

impl Error {
    pub(crate) const fn damaged(page: u64, problem: &'static str) -> Self {
        Self::Damaged { page, problem }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}
