//! The write-ahead log. It is the only data synced on the write path, and the rest of the volume
//! can be rebuilt from it.
//!
//! A log is a chain of segment files in one directory (see `docs/dev/disk-format.md`). One
//! [`LogWriter`] appends, syncs, truncates and releases; any number of [`LogReader`]s read
//! concurrently. The log does not know which entries are committed.
//!
//! After [`LogError::Io`] the process must exit, because only recovery can tell what reached the
//! disk.

mod cache;
mod frame;
mod reader;
mod recovery;
mod scrub;
mod segment;
mod segment_pool;
mod sync_mark;
mod writer;

pub use frame::{
    FRAME_ALIGN_BYTES, FRAME_HEADER_BYTES, Frame, FrameContext, FrameError, decode_frame,
    encode_frame, frame_bytes,
};
pub use reader::LogReader;
pub use recovery::Salvaged;
pub use scrub::LogFiles;
pub use segment::FRAMES_START;
pub use writer::LogWriter;

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use standby_core::{Epoch, Index, Position};

use crate::disk::{DirectoryDisk, Disk};
use crate::limits;

/// Log settings.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Size of one segment file in bytes: a multiple of 4096 from [`limits::SEGMENT_MIN_BYTES`] to
    /// [`limits::SEGMENT_MAX_BYTES`].
    pub segment_bytes: u64,
    /// Capacity in bytes of the cache of recent entries.
    pub cache_bytes: usize,
    /// Whether a background thread preallocates the next segment file. If not, the writer does it
    /// on demand, which suits tests that count disk accesses.
    pub preallocate: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: limits::SEGMENT_BYTES,
            cache_bytes: limits::CACHE_BYTES,
            preallocate: true,
        }
    }
}

/// The state of the log after recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The position before the first entry: [`Position::START`], a snapshot's position, or the last
    /// released entry.
    pub base: Position,
    /// The position of the last entry, or `base` if the log is empty.
    pub last: Position,
    /// Each epoch in the log with its first index, in ascending order.
    pub epochs: Vec<(Epoch, Index)>,
    /// The torn tail that was truncated, if a crash interrupted a write.
    pub torn: Option<TornTail>,
    /// Corruption of data known to be durable. The log serves only the entries before it and
    /// rejects appends. The node must not become primary, and must fetch the lost entries from a
    /// peer under a new volume identity. See [`LogWriter::truncate_after`] and
    /// [`LogWriter::reset`].
    pub damaged: Option<Damage>,
}

/// A torn write at the end of the log, truncated by recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The last entry that was kept.
    pub after: Position,
    /// Bytes truncated, as far as they can be distinguished from stale data in a recycled file.
    pub bytes: u64,
}

/// The location of corruption in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment's number, which is also its file name. Zero if no file is left to tell it.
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
    /// An option is invalid.
    #[error("log: {field} is {given}, but must be {expected}")]
    Option {
        /// The field of [`LogOptions`].
        field: &'static str,
        /// Its value.
        given: u64,
        /// A description of the valid values.
        expected: &'static str,
    },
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

/// Entry point for opening a node's write-ahead log.
#[derive(Debug)]
pub struct Log;

impl Log {
    /// Opens the log in `dir`, creating it if it is missing. Recovery verifies every frame and
    /// truncates a torn tail. Everything reported in [`Recovered`] is durable on return.
    ///
    /// # Errors
    /// [`LogError::Io`], [`LogError::Option`], [`LogError::Version`], [`LogError::NewerEntry`], or
    /// [`LogError::NoSpace`] if a new segment is needed and does not fit. Corruption is reported in
    /// [`Recovered`], not as an error.
    pub fn open(
        dir: &Path,
        options: LogOptions,
    ) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        let disk = DirectoryDisk::open(dir).map_err(LogError::io("open the log's directory"))?;
        Self::open_on(Arc::new(disk), options)
    }

    /// Like [`Log::open`], for a log that has been opened before. A missing one is then damaged.
    pub fn open_existing(
        dir: &Path,
        options: LogOptions,
    ) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        options.check()?;
        let disk = DirectoryDisk::open(dir).map_err(LogError::io("open the log's directory"))?;
        let found = recovery::recover(&disk)?.expecting_segments();
        LogWriter::start(Arc::new(disk), &options, found)
    }

    /// Like [`Log::open`], on the given disk.
    pub fn open_on(
        disk: Arc<dyn Disk>,
        options: LogOptions,
    ) -> Result<(LogWriter, LogReader, Recovered), LogError> {
        options.check()?;
        let found = recovery::recover(disk.as_ref())?;
        LogWriter::start(disk, &options, found)
    }
}

impl LogOptions {
    fn check(&self) -> Result<(), LogError> {
        let range = limits::SEGMENT_MIN_BYTES..=limits::SEGMENT_MAX_BYTES;
        if !range.contains(&self.segment_bytes) || !self.segment_bytes.is_multiple_of(4096) {
            return Err(LogError::Option {
                field: "segment_bytes",
                given: self.segment_bytes,
                expected: "a multiple of 4096 from 16 KiB to 1 GiB",
            });
        }
        Ok(())
    }
}
