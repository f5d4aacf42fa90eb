//! FileStorage's `Data.fs`: four bytes of magic, then the transactions in commit order.
//!
//! A transaction is a header, its metadata, its records and its length again. A record is a header
//! and either data or a back pointer to an earlier record with the same data. Numbers are big-endian.

mod header;
mod reader;
mod writer;

use std::borrow::Cow;
use std::io;

use bytes::Bytes;

pub use reader::Reader;
pub use writer::{Index, Writer};

use crate::{Oid, Tid, record};

/// The magic number. The layout is the same, but ZODB opens only that of its own Python version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Magic {
    /// `FS21`.
    Python2,
    /// `FS30`.
    Python3,
}

impl Magic {
    const LEN: u64 = 4;

    const fn bytes(self) -> [u8; 4] {
        match self {
            Self::Python2 => *b"FS21",
            Self::Python3 => *b"FS30",
        }
    }
}

/// The header and metadata of a committed transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The ID.
    pub tid: Tid,
    /// A pack has passed it, so it cannot be undone.
    pub packed: bool,
    /// The user name.
    pub user: Bytes,
    /// The description.
    pub description: Bytes,
    /// A pickled dictionary, or nothing.
    pub extension: Bytes,
}

impl Transaction {
    /// The status character, in the file and on the wire.
    pub fn status(&self) -> &'static str {
        if self.packed { "p" } else { " " }
    }
}

/// A revision of an object. Of several for one object in a transaction, the last counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The object.
    pub oid: Oid,
    /// The data, or `None` if the object was deleted or its creation undone.
    pub data: Option<Bytes>,
    /// The earlier transaction whose data an undo restored.
    pub data_txn: Option<Tid>,
}

impl Record {
    /// Undoes `zc.zlibstorage`'s compression. Data that cannot be decompressed stays as it is.
    pub fn decompress(&mut self) {
        if let Some(Ok(Cow::Owned(plain))) = self.data.as_deref().map(record::decompress) {
            self.data = Some(plain.into());
        }
    }
}

/// Why a `Data.fs` cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system's error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The magic number is unknown.
    #[error("not a FileStorage file: it does not start with FS21 or FS30")]
    Magic,
    /// The file ends inside the transaction that starts at this offset.
    #[error("truncated at offset {0}: the transaction that starts there is incomplete")]
    Truncated(u64),
    /// An intact record is larger than the limit.
    #[error(
        "object {oid} has a record of {bytes} bytes in transaction {tid}, but the limit is {} MiB",
        crate::limits::RECORD_BYTES_MAX >> 20
    )]
    RecordTooLarge {
        /// The object.
        oid: Oid,
        /// The transaction that wrote the record.
        tid: Tid,
        /// The record's size.
        bytes: u64,
    },
    /// A transaction's ID is not later than the one before it. ZODB only warns of that.
    #[error("out of order at offset {offset}: transaction {tid} is not later than {previous}")]
    OutOfOrder {
        /// Where the transaction starts.
        offset: u64,
        /// Its ID.
        tid: Tid,
        /// The ID before it.
        previous: Tid,
    },
    /// A structure is invalid or past a limit.
    #[error("invalid at offset {offset}: {problem}")]
    Invalid {
        /// Where the transaction or record starts.
        offset: u64,
        /// What is wrong.
        problem: String,
    },
}

fn invalid<T>(offset: u64, problem: impl Into<String>) -> Result<T, FileError> {
    Err(FileError::Invalid {
        offset,
        problem: problem.into(),
    })
}
