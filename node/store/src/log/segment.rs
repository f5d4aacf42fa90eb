//! The layout of a segment file: its header, its durability mark and its frames. All numbers are
//! little-endian.
//!
//! The header is stored twice, so that one bad block cannot make a segment look uninitialized.

use std::io;
use std::sync::Arc;

use standby_core::{Epoch, Index, Position};

use super::clock::ClockEntry;
use super::frame::{FrameContext, u32_at, u64_at};
use crate::disk::DiskFile;

/// Offset of a segment's first frame.
pub const FRAMES_START: u32 = 8192;

/// The only format version this build reads and writes.
pub const FORMAT_VERSION: u32 = 1;

const MAGIC: [u8; 8] = *b"STBYLOG\n";
const HEADER_BYTES: usize = 64;
const HEADER_COPIES_AT: [u64; 2] = [0, 4096];
const MARK_AT: u64 = 2048;
const MARK_BYTES: usize = 16;

/// How a segment relates to the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartKind {
    /// It continues after its base. Later entries in earlier segments are truncated.
    Continue,
    /// It replaces all earlier segments.
    Reset,
}

/// A segment's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub id: u64,
    pub salt: u64,
    pub base: Position,
    pub start_kind: StartKind,
    /// The file's length in bytes when the segment was started.
    pub size: u32,
}

/// Why a header could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// Neither copy is valid.
    Invalid,
    /// The header is valid but has another format version.
    Version(u32),
}

impl Header {
    pub fn context(&self) -> FrameContext {
        FrameContext::of_segment(self.id, self.salt)
    }

    fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.id.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.salt.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.base.index.0.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.base.epoch.0.to_le_bytes());
        bytes[48] = match self.start_kind {
            StartKind::Continue => 1,
            StartKind::Reset => 2,
        };
        bytes[52..56].copy_from_slice(&self.size.to_le_bytes());
        let crc = crc32c::crc32c(&bytes);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; HEADER_BYTES], id: u64) -> Result<Self, HeaderError> {
        let mut blank = *bytes;
        blank[12..16].fill(0);
        if bytes[..8] != MAGIC || crc32c::crc32c(&blank) != u32_at(bytes, 12) {
            return Err(HeaderError::Invalid);
        }
        if u32_at(bytes, 8) != FORMAT_VERSION {
            return Err(HeaderError::Version(u32_at(bytes, 8)));
        }
        let start_kind = match bytes[48] {
            1 => StartKind::Continue,
            2 => StartKind::Reset,
            _ => return Err(HeaderError::Invalid),
        };
        // A recycled file keeps its old header between the rename and the write of the new one.
        if u64_at(bytes, 16) != id {
            return Err(HeaderError::Invalid);
        }
        let base = Position::new(Epoch(u64_at(bytes, 40)), Index(u64_at(bytes, 32)));
        Ok(Self {
            id,
            salt: u64_at(bytes, 24),
            base,
            start_kind,
            size: u32_at(bytes, 52),
        })
    }

    /// Whether a file that begins with the [`FRAMES_START`] bytes `start` has a copy of this header.
    pub fn is_in(&self, start: &[u8]) -> bool {
        let bytes = self.encode();
        let is_at = |at: u64| usize::try_from(at).is_ok_and(|at| start[at..].starts_with(&bytes));
        HEADER_COPIES_AT.into_iter().any(is_at)
    }

    /// Writes both copies. They are durable after the file is synced.
    pub fn write(&self, file: &dyn DiskFile) -> io::Result<()> {
        let bytes = self.encode();
        HEADER_COPIES_AT
            .iter()
            .try_for_each(|at| file.write_at(&bytes, *at))
    }

    /// Reads the header of segment `id` from the first valid copy.
    pub fn read(file: &dyn DiskFile, id: u64) -> io::Result<Result<Self, HeaderError>> {
        let mut outcome = Err(HeaderError::Invalid);
        for at in HEADER_COPIES_AT {
            let mut bytes = [0; HEADER_BYTES];
            if file.read_at(&mut bytes, at)? < HEADER_BYTES {
                continue;
            }
            match Self::decode(&bytes, id) {
                Ok(header) => return Ok(Ok(header)),
                Err(HeaderError::Version(found)) => outcome = Err(HeaderError::Version(found)),
                Err(HeaderError::Invalid) => {}
            }
        }
        Ok(outcome)
    }
}

/// Writes the mark, which records that all data below `durable` is durable, in case no later frame
/// does.
pub(crate) fn write_mark(
    file: &dyn DiskFile,
    context: FrameContext,
    durable: u32,
) -> io::Result<()> {
    let mut bytes = [0; MARK_BYTES];
    bytes[..8].copy_from_slice(&context.segment.to_le_bytes());
    bytes[8..12].copy_from_slice(&durable.to_le_bytes());
    let crc = crc32c::crc32c_append(context.seed, &bytes[..12]);
    bytes[12..].copy_from_slice(&crc.to_le_bytes());
    file.write_at(&bytes, MARK_AT)
}

/// Returns the durable offset in a segment's mark, or [`FRAMES_START`] if it has no valid mark.
pub(crate) fn read_mark(file: &dyn DiskFile, context: FrameContext) -> io::Result<u32> {
    let mut bytes = [0; MARK_BYTES];
    let complete = file.read_at(&mut bytes, MARK_AT)? == MARK_BYTES;
    let crc = crc32c::crc32c_append(context.seed, &bytes[..12]);
    if complete && bytes[..8] == context.segment.to_le_bytes() && bytes[12..] == crc.to_le_bytes() {
        return Ok(u32_at(&bytes, 8));
    }
    Ok(FRAMES_START)
}

/// A live segment with its sparse index.
#[derive(Clone)]
pub(crate) struct Segment {
    pub header: Header,
    /// The last clock entry up to the segment's base, if it is known.
    pub clock_before: Option<ClockEntry>,
    pub file: Arc<dyn DiskFile>,
    /// The file's length in bytes.
    pub size: u32,
    /// Offset of the next frame to write.
    pub end: u32,
    /// Sparse index of frame offsets, in ascending order. Includes the first frame.
    pub sparse: Vec<(Index, u32)>,
}

impl Segment {
    pub fn new(
        header: Header,
        clock_before: Option<ClockEntry>,
        file: Arc<dyn DiskFile>,
        size: u32,
    ) -> Self {
        Self {
            header,
            clock_before,
            file,
            size,
            end: FRAMES_START,
            sparse: Vec::new(),
        }
    }

    /// Records a frame of `bytes` bytes written at the end of the segment.
    pub fn record_frame(&mut self, index: Index, bytes: u32) {
        let far = self
            .sparse
            .last()
            .is_none_or(|(_, at)| u64::from(self.end - at) >= crate::limits::SPARSE_INDEX_BYTES);
        if far {
            self.sparse.push((index, self.end));
        }
        self.end += bytes;
    }

    /// Returns the offset from which to scan for `index`.
    pub fn offset_before(&self, index: Index) -> u32 {
        let after = self.sparse.partition_point(|(known, _)| *known <= index);
        after
            .checked_sub(1)
            .map_or(FRAMES_START, |at| self.sparse[at].1)
    }
}

/// The file name of segment `id`.
pub(crate) fn segment_name(id: u64) -> String {
    format!("{id:016x}.segment")
}

/// The file name of a spare. `id` is the segment it last held, or an unused number.
pub(crate) fn spare_name(id: u64) -> String {
    format!("{id:016x}.spare")
}

/// The kinds of file in the log's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Segment,
    Spare,
}

/// The inverse of [`segment_name`] and [`spare_name`]. Returns `None` for other files.
pub(crate) fn parse_name(name: &str) -> Option<(u64, FileKind)> {
    let (number, suffix) = name.split_once('.')?;
    if number.len() != 16 {
        return None;
    }
    let id = u64::from_str_radix(number, 16).ok()?;
    match suffix {
        "segment" => Some((id, FileKind::Segment)),
        "spare" => Some((id, FileKind::Spare)),
        _ => None,
    }
}
