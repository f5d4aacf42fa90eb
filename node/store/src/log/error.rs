//! The errors of the log.

use std::{fmt, io};

use standby_core::{Index, Position};

use super::frame::FrameError;

/// The location of corruption in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment's number, which is also its file name. Zero if the log has no segment left.
    pub segment: u64,
    /// Byte offset in the segment file.
    pub offset: u64,
    /// The last valid entry before the corruption.
    pub after: Position,
    /// Which check failed.
    pub reason: &'static str,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            segment,
            offset,
            after,
            reason,
        } = self;
        if *segment == 0 {
            return f.write_str(reason);
        }
        write!(
            f,
            "log segment {segment:016x} is damaged at byte {offset}, after entry {after}: {reason}"
        )
    }
}

impl std::error::Error for Damage {}

/// An error from the log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// An I/O error. **The process must exit**: it is unknown which writes reached the disk, and a
    /// later successful sync proves nothing. The writer rejects all further calls.
    #[error("log: cannot {operation}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// An earlier call failed with [`LogError::Io`]. **The process must exit.**
    #[error("log: an earlier write or sync failed; the process must exit")]
    Poisoned,
    /// The disk has no space for another segment file. The log is unchanged.
    #[error(
        "log: no disk space for another segment of {needed_bytes} bytes; free up space or grow \
         the volume"
    )]
    NoSpace {
        /// Size of the segment file in bytes.
        needed_bytes: u64,
    },
    /// An entry does not fit in a segment. The log is unchanged.
    #[error(
        "log: the payload of entry {index} has {payload_bytes} bytes, but the limit is {max_bytes}"
    )]
    TooLarge {
        /// The entry's index.
        index: Index,
        /// The payload's size in bytes.
        payload_bytes: usize,
        /// The largest allowed payload in bytes.
        max_bytes: usize,
    },
    /// The requested entry is no longer in the log, so the reader needs a snapshot.
    #[error("log: entry {requested} was released, the log begins at {first}")]
    Released {
        /// The requested index.
        requested: Index,
        /// The first index in the log, or the next to be written if it is empty.
        first: Index,
    },
    /// A written entry can no longer be read.
    #[error("log: entry {index} is damaged")]
    Corrupt {
        /// The entry's index.
        index: Index,
        /// Why its frame is invalid.
        #[source]
        source: FrameError,
    },
    /// The log was damaged when opened and has not been truncated or reset since. The log is
    /// unchanged.
    #[error("log: refusing to append to a damaged log")]
    Damaged(#[source] Damage),
    /// `LogOptions::segment_bytes` is invalid.
    #[error("log: segment_bytes is {0}, but must be a multiple of 4096 from 16 KiB to 1 GiB")]
    SegmentSize(u64),
    /// The log was written in a newer format.
    #[error(
        "log segment {segment:016x} has format version {found}, but this build supports {known}"
    )]
    Version {
        /// The segment's number.
        segment: u64,
        /// The version in its header.
        found: u32,
        /// The version this build supports.
        known: u32,
    },
    /// The log holds an intact entry of a kind that this build does not know. It is unchanged.
    #[error(
        "log segment {segment:016x} has an entry of the unknown kind {kind} at byte {offset}: it \
         was written by a newer version, and is left untouched; run that version"
    )]
    NewerEntry {
        /// The segment's number.
        segment: u64,
        /// Byte offset in the segment file.
        offset: u32,
        /// The entry's kind.
        kind: u8,
    },
}

impl LogError {
    /// Whether the disk has failed the operation. A writer cannot continue after that.
    #[must_use]
    pub const fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Io { .. } | Self::Poisoned | Self::Corrupt { .. }
        )
    }

    pub(crate) fn io(operation: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, source }
    }
}
