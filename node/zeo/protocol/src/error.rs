//! Why a message, an extension or a record was refused.

use crate::limits::{EXTENSION_BYTES_MAX, INFLATED_BYTES_MAX};

/// A message or pickle that is malformed or past a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The announced length is past the limit.
    #[error("a message of {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The announced length.
        size: usize,
        /// The largest length allowed.
        limit: usize,
    },
    /// Containers are nested deeper than this limit.
    #[error("values are nested more than {0} levels deep")]
    TooDeep(usize),
    /// There are more values than this limit.
    #[error("more than {0} values")]
    TooManyElements(usize),
    /// Memo references repeat too much data.
    #[error("the pickle's memo references expand to too much data")]
    TooManyCopies,
    /// A value contains itself.
    #[error("the pickle holds a value that contains itself")]
    Recursive,
    /// The input ends inside a value.
    #[error("the data ends inside a value")]
    Truncated,
    /// A byte that is not a pickle opcode.
    #[error("unknown pickle opcode {opcode:#04x} at byte {offset}")]
    Opcode {
        /// The byte.
        opcode: u8,
        /// Its position.
        offset: usize,
    },
    /// Any other violation of the format.
    #[error("{0}")]
    Malformed(&'static str),
}

/// A transaction extension that cannot be stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExtensionError {
    /// Neither a dictionary nor a pickle.
    #[error("the transaction extension must be a dict, not {0}")]
    Type(&'static str),
    /// The pickle has this many bytes.
    #[error("the transaction extension has {0} bytes; the limit is {EXTENSION_BYTES_MAX}")]
    TooLarge(usize),
    /// It holds an object of this class.
    #[error("the transaction extension holds a {0}; use only built-in types")]
    Class(String),
    /// It could not be read back.
    #[error("the transaction extension is invalid: {0}")]
    Invalid(#[from] DecodeError),
}

/// An object record whose references are unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// Not two well-formed pickles.
    #[error("the record is not a readable pickle: {0}")]
    Pickle(#[from] DecodeError),
    /// A storage wrapper other than `zc.zlibstorage` wrote the record, with this prefix letter.
    #[error("the record was transformed by a storage wrapper (prefix \".{}\")", .0.escape_ascii())]
    Transformed(u8),
    /// The zlib stream is damaged.
    #[error("the compressed record is damaged: {0}")]
    Compressed(String),
    /// The zlib stream inflates past the limit.
    #[error("the compressed record inflates to more than {INFLATED_BYTES_MAX} bytes")]
    TooLarge,
    /// The scan would take more than this many bytes.
    #[error("the record has too many values to scan in {0} bytes of memory")]
    TooManyValues(usize),
    /// A persistent ID in none of ZODB's formats.
    #[error("the record has a persistent reference in an unknown format")]
    Reference,
}
