//! The store's errors.

use std::io;

use standby_core::Position;
use standby_interface::MachineError;
use standby_store::engine::EngineError;

use crate::part::Part;

/// The error number of a bad sector.
const EIO: i32 = 5;

/// A failure of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file operation failed.
    #[error("{}: {}", if self.is_corruption() { "damaged or missing file" } else { "file" }, .0)]
    Io(#[from] io::Error),
    /// The index failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A checksum or a structure is wrong, or a file is missing.
    #[error("damaged data: {0}")]
    Damaged(String),
    /// One record, blob or transaction header cannot be read. Others may still be intact.
    #[error("cannot read {part}: {cause}")]
    Unreadable {
        /// What cannot be read.
        part: Part,
        /// Why it cannot be read.
        cause: Box<StoreError>,
    },
    /// A record is too large for this node's memory. It is not damaged.
    #[error(
        "{part} has {bytes} bytes, but the node's memory limit allows records of at most \
         {bytes_max}; raise the memory limit"
    )]
    TooLarge {
        /// The record.
        part: Part,
        /// Its size.
        bytes: u64,
        /// The size of the largest record that the node reads.
        bytes_max: u64,
    },
    /// A newer version wrote the data.
    #[error("format {found} is newer than this version supports ({known})")]
    Newer {
        /// The data's format version.
        found: u8,
        /// The newest supported format version.
        known: u8,
    },
    /// A resync was requested by a node that holds later data than this one.
    #[error("the receiver holds later data than this node has applied")]
    Behind,
}

pub(crate) type Result<T> = std::result::Result<T, StoreError>;

impl StoreError {
    /// Whether stored data is corrupt, so that only a rebuild helps.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Damaged(_) => true,
            Self::Unreadable { cause, .. } => cause.is_corruption(),
            Self::Engine(error) => error.is_corruption(),
            Self::Io(error) => matches!(
                error.kind(),
                io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound
            ),
            Self::TooLarge { .. } | Self::Newer { .. } | Self::Behind => false,
        }
    }

    /// Whether data is corrupt or the disk cannot return it. A disk error may be temporary.
    pub(crate) fn is_unreadable(&self) -> bool {
        match self {
            Self::Io(error) if error.raw_os_error() == Some(EIO) => true,
            Self::Unreadable { .. } => true,
            _ => self.is_corruption(),
        }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::StorageFull)
    }

    /// Turns an error from reading `part` into [`StoreError::Unreadable`], if the data is at fault.
    pub(crate) fn reading(self, part: Part) -> Self {
        if !self.is_unreadable() {
            return self;
        }
        let cause = Box::new(self);
        Self::Unreadable { part, cause }
    }

    pub(crate) fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged(what.into())
    }

    /// Converts the error for the node, which quarantines an `Undecodable` state.
    pub(crate) fn at(self, position: Position) -> MachineError {
        match self {
            Self::Newer { found, known } => MachineError::Newer {
                found: found.into(),
                known: known.into(),
            },
            Self::Engine(error) => MachineError::Storage(Box::new(error)),
            error if error.is_corruption() => MachineError::Undecodable {
                position,
                what: error.to_string(),
            },
            error => MachineError::Storage(Box::new(error)),
        }
    }
}
