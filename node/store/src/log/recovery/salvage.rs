//! Salvages the entries of a damaged log that come after the state's position.
//!
//! Recovery stops at the first bad frame. But the state already includes the older entries, so
//! damage among them loses nothing. This scan steps over bad frames, and keeps the entries that
//! continue the state without a gap.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use standby_core::{Entry, Index, Position};

use super::{Candidate, Scanned, SegmentScanner, discard_superseded, discard_uninitialized, list};
use crate::disk::Disk;
use crate::limits::{SEGMENT_BYTES, SEGMENT_MIN_BYTES};
use crate::log::error::LogError;
use crate::log::frame::{FRAME_ALIGN_BYTES, FRAME_HEADER_BYTES, decode_frame, peek_segment};
use crate::log::open::{Log, open_directory};
use crate::log::options::LogOptions;
use crate::log::segment::{FRAMES_START, read_mark};

/// What remains of a damaged log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Salvaged {
    /// The last entry that continues the state, or the state's own position if none does.
    pub last: Position,
    /// The highest index that the log is known to have had.
    pub highest: Index,
    /// Whether the end of the log is intact, so that it had nothing after `highest`.
    pub has_end: bool,
}

impl Salvaged {
    /// Whether the state and the salvaged entries include all that the log had.
    #[must_use]
    pub fn is_lossless(&self) -> bool {
        self.has_end && self.last.index >= self.highest
    }
}

/// Receives each salvaged entry.
type Keep<'a> = &'a mut dyn FnMut(Entry) -> Result<(), LogError>;

impl Log {
    /// Finds the entries in `dir` that continue a state at `applied`. It stops at the index
    /// `through`. If `copy` names an empty directory, the entries are also written there as a
    /// durable log.
    pub fn salvage(
        dir: &Path,
        applied: Position,
        through: Option<Index>,
        copy: Option<&Path>,
    ) -> Result<Salvaged, LogError> {
        let disk = open_directory(dir)?;
        let Some(copy) = copy else {
            return Self::scan(&disk, applied, through, &mut |_| Ok(()));
        };
        // Every entry fits in a segment as large as the one that it comes from.
        let segments = list(&disk, &mut Scanned::empty())?;
        let largest = segments.iter().map(|segment| segment.size).max();
        let segment_bytes = u64::from(largest.unwrap_or(0)).next_power_of_two();
        let options = LogOptions {
            segment_bytes: segment_bytes.clamp(SEGMENT_MIN_BYTES, SEGMENT_BYTES),
            preallocate: false,
            ..LogOptions::default()
        };
        let (mut log, ..) = Self::open(copy, options)?;
        if applied != Position::START {
            log.reset(applied)?;
        }
        let salvaged = Self::scan(&disk, applied, through, &mut |entry| log.append(&[entry]))?;
        log.sync()?;
        log.mark()?;
        Ok(salvaged)
    }

    /// Like [`Log::salvage`], on the given disk. Passes each entry to `keep`.
    pub fn salvage_on(
        disk: &dyn Disk,
        applied: Position,
        keep: Keep<'_>,
    ) -> Result<Salvaged, LogError> {
        Self::scan(disk, applied, None, keep)
    }

    fn scan(
        disk: &dyn Disk,
        applied: Position,
        through: Option<Index>,
        keep: Keep<'_>,
    ) -> Result<Salvaged, LogError> {
        let mut listed = Scanned::empty();
        let mut candidates = list(disk, &mut listed)?;
        discard_uninitialized(&mut candidates, &mut listed)?;
        let mut salvage = Salvage {
            found: Salvaged {
                last: applied,
                highest: Index(0),
                has_end: false,
            },
            has_diverged: false,
            end: (0, FRAMES_START),
            through,
            keep,
        };
        for (candidate, limit) in discard_superseded(candidates, &mut listed) {
            salvage.found.has_end = salvage.read(&candidate, limit)?;
        }
        if let Some(mark) = listed.sync_mark
            && salvage.end < (mark.segment, mark.offset)
        {
            salvage.found.has_end = false;
            salvage.found.highest = salvage.found.highest.max(mark.index);
        }
        Ok(salvage.found)
    }
}

struct Salvage<'a> {
    found: Salvaged,
    /// Whether the log has a different entry at the index of `found.last`. Its later entries then belong
    /// to another history, and do not continue the state.
    has_diverged: bool,
    /// The segment and offset at which the valid frames end.
    end: (u64, u32),
    through: Option<Index>,
    keep: Keep<'a>,
}

impl Salvage<'_> {
    /// Records that the log has, or once had, an entry at `position`.
    fn observe(&mut self, position: Position) {
        let last = self.found.last;
        self.found.highest = self.found.highest.max(position.index);
        self.has_diverged |= position.index == last.index && position != last;
    }

    /// Whether the entry at `position` is the next one to keep.
    fn is_next(&self, position: Position) -> bool {
        let last = self.found.last;
        !self.has_diverged
            && self.through != Some(last.index)
            && position.index == last.index.next()
            && position.epoch >= last.epoch
    }

    /// Reads a segment's valid frames up to the index `limit`. Returns whether the segment's end is
    /// intact, which means that no durable frame can have followed them.
    fn read(&mut self, segment: &Candidate, limit: Option<Index>) -> Result<bool, LogError> {
        let Some(header) = segment.header else {
            return Ok(false);
        };
        self.observe(header.base);
        let context = header.context();
        let step = u32::try_from(FRAME_ALIGN_BYTES).expect("the alignment fits in 32 bits");
        let mut scan = SegmentScanner::new(Arc::clone(&segment.file), segment.size);
        let mut offset = FRAMES_START;
        let mut end = FRAMES_START;
        // Whether a broken frame follows the last valid one. It may have been durable, even if no mark
        // says so.
        let mut has_bad_frame = false;
        let used = scan.used_bytes(FRAMES_START)?;
        while offset < used {
            let is_frame = peek_segment(scan.at(offset, FRAME_HEADER_BYTES)?) == Some(header.id);
            let frame = is_frame.then(|| scan.frame(context, offset)).transpose()?;
            let Some(Ok(frame)) = frame else {
                has_bad_frame |= is_frame && offset == end;
                offset = offset.saturating_add(step);
                continue;
            };
            if limit.is_some_and(|limit| frame.position.index > limit) {
                break;
            }
            self.observe(frame.position);
            if self.is_next(frame.position) {
                let bytes = Bytes::copy_from_slice(scan.at(offset, frame.bytes)?);
                let index = frame.position.index;
                let decoded = decode_frame(context, &bytes);
                let decoded = decoded.map_err(|source| LogError::Corrupt { index, source })?;
                (self.keep)(decoded.entry)?;
                self.found.last = frame.position;
            }
            offset += u32::try_from(frame.bytes).expect("the frame lies within the segment");
            end = offset;
            has_bad_frame = false;
        }
        self.end = (header.id, end);
        let mark = read_mark(segment.file.as_ref(), context);
        let mark = mark.map_err(LogError::io("read a segment"))?;
        Ok(!has_bad_frame && mark <= end && segment.size >= header.size)
    }
}
