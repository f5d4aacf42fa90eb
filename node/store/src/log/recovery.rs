//! Crash recovery: finds the live segments and the end of the log, and distinguishes a torn tail
//! from corruption. It only reads; the writer then changes the files.
//!
//! 1. A newest segment without a valid header or frame was never started, and becomes a spare. It
//!    is corruption if no segment reaches the sync mark's number, or if none is left although a
//!    view was stored.
//! 2. A segment is superseded if a later one has the same or a lower base, or resets the log.
//! 3. Each remaining segment must continue the previous one, with consecutive indexes and
//!    non-decreasing epochs. A bad frame in any but the newest is corruption.
//! 4. The newest segment is read up to its first bad frame. The rest is scanned for valid frames,
//!    because blocks reach the disk in any order. If a valid frame or either mark proves that the
//!    bad frame was durable, or the file is too short, that is corruption. Otherwise any remaining
//!    frames are a torn tail, which is truncated.
//! 5. The header and the frames not proven durable are rewritten and synced. After a failed sync,
//!    the page cache may show data that never reached the disk.

pub(super) mod salvage;

use std::sync::Arc;

use bytes::Bytes;
use standby_core::{Entry, EntryKind, Epoch, Index, Position};

use super::clock::{ClockEntry, RecentClocks};
use super::error::{Damage, LogError};
use super::frame::{
    FRAME_ALIGN_BYTES, FRAME_HEADER_BYTES, FrameContext, FrameError, check_frame, frame_bytes,
    peek_segment, u32_at,
};
use super::reader::record_epoch;
use super::recovered::{Recovered, TornTail};
use super::segment::{
    FRAMES_START, FileKind, Header, HeaderError, Segment, StartKind, parse_name, read_mark,
    segment_name, spare_name,
};
use super::sync_mark::SyncMark;
use crate::disk::{Disk, DiskFile, used_len};
use crate::limits::{SCAN_CHUNK_BYTES, SEGMENT_MAX_BYTES};

/// A file in the log's directory that is not part of the segment chain.
pub(super) struct LooseFile {
    pub id: u64,
    pub file: Arc<dyn DiskFile>,
}

/// The result of scanning the log's directory.
pub(super) struct Scanned {
    /// The segment chain, oldest first. Empty if the log is new or entirely unusable.
    pub segments: Vec<Segment>,
    pub base: Position,
    pub last: Position,
    pub epochs: Vec<(Epoch, Index)>,
    pub clocks: RecentClocks,
    /// Segment files with no live entries or, in a damaged log, no usable ones.
    pub dead: Vec<LooseFile>,
    pub spares: Vec<LooseFile>,
    /// A number above that of every file in the directory.
    pub next_id: u64,
    /// Offset in the newest segment below which all data is known to be durable.
    pub known_durable: u32,
    /// The newest segment's frames past its last valid one. With any, it must not be appended to.
    pub torn: Option<TornTail>,
    pub damaged: Option<Damage>,
    sync_mark: Option<SyncMark>,
}

impl Scanned {
    fn empty() -> Self {
        Self {
            segments: Vec::new(),
            base: Position::START,
            last: Position::START,
            epochs: Vec::new(),
            clocks: RecentClocks::default(),
            dead: Vec::new(),
            spares: Vec::new(),
            next_id: 1,
            known_durable: FRAMES_START,
            torn: None,
            damaged: None,
            sync_mark: None,
        }
    }

    /// Reports a log without segments as damaged. Every log that was ever opened has at least one.
    pub(super) fn expecting_segments(mut self) -> Self {
        if self.segments.is_empty() && self.damaged.is_none() {
            let reason = "every file of the log is missing or has lost its header";
            self.record_damage((0, 0), reason);
        }
        self
    }

    /// Records damage at an offset in a segment, after the entries that were read so far.
    fn record_damage(&mut self, (segment, offset): (u64, u32), reason: &'static str) {
        self.damaged = Some(Damage {
            segment,
            offset: u64::from(offset),
            after: self.last,
            reason,
        });
    }

    /// The offset up to which the sync mark says that `segment` is durable.
    fn marked_offset(&self, segment: u64) -> u32 {
        let mark = self.sync_mark.filter(|mark| mark.segment == segment);
        mark.map_or(FRAMES_START, |mark| mark.offset)
    }

    pub(super) fn recovered(&self) -> Recovered {
        Recovered {
            base: self.base,
            last: self.last,
            epochs: self.epochs.clone(),
            torn: self.torn,
            damaged: self.damaged.clone(),
        }
    }
}

/// A segment file and its header, if valid.
struct Candidate {
    id: u64,
    file: Arc<dyn DiskFile>,
    size: u32,
    header: Option<Header>,
}

impl Candidate {
    fn loose(&self) -> LooseFile {
        LooseFile {
            id: self.id,
            file: Arc::clone(&self.file),
        }
    }
}

/// Scans the directory and verifies every live frame.
pub(super) fn recover(disk: &dyn Disk) -> Result<Scanned, LogError> {
    let mut found = Scanned::empty();
    let mut candidates = list(disk, &mut found)?;
    discard_uninitialized(&mut candidates, &mut found)?;
    let live = discard_superseded(candidates, &mut found);
    read_chain(live, &mut found)?;
    let newest = found.segments.last().map(|segment| segment.header.id);
    if let Some(mark) = found.sync_mark
        && newest < Some(mark.segment)
        && found.damaged.is_none()
    {
        let reason = "the file is missing or has lost its header";
        found.record_damage((mark.segment, 0), reason);
    }
    Ok(found)
}

fn list(disk: &dyn Disk, found: &mut Scanned) -> Result<Vec<Candidate>, LogError> {
    found.sync_mark = SyncMark::read(disk).map_err(LogError::io("read the sync mark"))?;
    if let Some(mark) = found.sync_mark {
        found.next_id = mark.segment.saturating_add(1);
    }
    let mut candidates = Vec::new();
    for name in disk
        .list()
        .map_err(LogError::io("list the log's directory"))?
    {
        let Some((id, kind)) = parse_name(&name) else {
            continue;
        };
        found.next_id = found.next_id.max(id.saturating_add(1));
        match kind {
            FileKind::Spare => {
                let file = disk
                    .open(&spare_name(id))
                    .map_err(LogError::io("open a spare file"))?;
                found.spares.push(LooseFile { id, file });
            }
            FileKind::Segment => candidates.push(open_candidate(disk, id)?),
        }
    }
    candidates.sort_by_key(|candidate| candidate.id);
    found.spares.sort_by_key(|spare| spare.id);
    Ok(candidates)
}

fn open_candidate(disk: &dyn Disk, id: u64) -> Result<Candidate, LogError> {
    let file = disk
        .open(&segment_name(id))
        .map_err(LogError::io("open a segment"))?;
    let size = file.size().map_err(LogError::io("get a segment's size"))?;
    let size = u32::try_from(size.min(SEGMENT_MAX_BYTES)).expect("the size limit fits in 32 bits");
    let read = Header::read(file.as_ref(), id).map_err(LogError::io("read a segment's header"))?;
    let header = match read {
        Ok(header) => Some(header),
        Err(HeaderError::Invalid) => None,
        Err(HeaderError::Version(version)) => {
            let known = super::segment::FORMAT_VERSION;
            return Err(LogError::Version {
                segment: id,
                found: version,
                known,
            });
        }
    };
    Ok(Candidate {
        id,
        file,
        size,
        header,
    })
}

/// Discards the newest segment if a crash prevented its header from being written. Frames are
/// written only after the header is durable, so such a segment has none.
fn discard_uninitialized(
    candidates: &mut Vec<Candidate>,
    found: &mut Scanned,
) -> Result<(), LogError> {
    let Some(newest) = candidates.pop_if(|newest| newest.header.is_none()) else {
        return Ok(());
    };
    let mut header_bytes = [0; FRAME_HEADER_BYTES];
    let count = newest
        .file
        .read_at(&mut header_bytes, u64::from(FRAMES_START))
        .map_err(LogError::io("read a segment"))?;
    if peek_segment(&header_bytes[..count]) == Some(newest.id) {
        candidates.push(newest);
    } else {
        found.dead.push(newest.loose());
    }
    Ok(())
}

/// Discards superseded segments and returns the others, each with the last index it contributes. A
/// segment supersedes the entries after its base in earlier segments, and a reset supersedes all of
/// them.
fn discard_superseded(
    candidates: Vec<Candidate>,
    found: &mut Scanned,
) -> Vec<(Candidate, Option<Index>)> {
    let mut live = Vec::new();
    let mut limit: Option<Index> = None;
    let mut reset = false;
    for candidate in candidates.into_iter().rev() {
        let base = candidate.header.map(|header| header.base.index);
        let dead = reset || base.zip(limit).is_some_and(|(base, limit)| base >= limit);
        reset |= candidate
            .header
            .is_some_and(|header| header.start_kind == StartKind::Reset);
        if dead {
            found.dead.push(candidate.loose());
            continue;
        }
        live.push((candidate, limit));
        limit = base.or(limit);
    }
    live.reverse();
    live
}

fn read_chain(live: Vec<(Candidate, Option<Index>)>, found: &mut Scanned) -> Result<(), LogError> {
    let newest = live.last().map(|(candidate, _)| candidate.id);
    for (candidate, limit) in live {
        if found.damaged.is_some() {
            found.dead.push(candidate.loose());
            continue;
        }
        let Some(header) = candidate.header else {
            found.dead.push(candidate.loose());
            // A gap in the middle is detected anyway, because the previous segment must reach the
            // next one's base.
            if found.segments.is_empty() || newest == Some(candidate.id) {
                found.record_damage((candidate.id, 0), "both copies of the header are invalid");
            }
            continue;
        };
        let clock_before = ClockEntry::read(candidate.file.as_ref(), header.context())
            .map_err(LogError::io("read a segment"))?;
        if found.segments.is_empty() {
            found.clocks = RecentClocks::following(clock_before);
            found.base = header.base;
            found.last = header.base;
        } else if found.last != header.base {
            let reason = "the segment does not continue the previous one";
            found.record_damage((candidate.id, 0), reason);
            found.dead.push(candidate.loose());
            continue;
        }
        let mut segment = Segment::new(header, clock_before, candidate.file, candidate.size);
        read_segment(&mut segment, limit, found)?;
        found.segments.push(segment);
    }
    Ok(())
}

/// Reads a segment's frames up to the index `limit`, where the next segment continues, or all of
/// them if it is the newest.
fn read_segment(
    segment: &mut Segment,
    limit: Option<Index>,
    found: &mut Scanned,
) -> Result<(), LogError> {
    let context = segment.header.context();
    let mut scan = SegmentScanner::new(Arc::clone(&segment.file), segment.size);
    let mut known_durable =
        read_mark(segment.file.as_ref(), context).map_err(LogError::io("read a segment"))?;
    while limit.is_none_or(|limit| found.last.index < limit) {
        let Ok(frame) = scan.frame(context, segment.end)? else {
            break;
        };
        let follows = frame.position.index == found.last.index.next()
            && frame.position.epoch >= found.last.epoch;
        if !follows {
            break;
        }
        known_durable = known_durable.max(frame.durable);
        if frame.kind == EntryKind::Clock {
            let bytes = scan.at(segment.end, FRAME_HEADER_BYTES + frame.payload)?;
            let entry = Entry {
                position: frame.position,
                kind: frame.kind,
                payload: Bytes::copy_from_slice(&bytes[FRAME_HEADER_BYTES..]),
            };
            found.clocks.record(found.last, &entry);
        }
        segment.record_frame(
            frame.position.index,
            u32::try_from(frame.bytes).expect("the frame lies within the segment"),
        );
        record_epoch(&mut found.epochs, frame.position);
        found.last = frame.position;
    }
    let end = (segment.header.id, segment.end);
    match limit {
        Some(limit) if found.last.index < limit => {
            found.record_damage(end, "invalid frame before the start of the next segment");
        }
        Some(_) => {}
        None => {
            let tail = scan.tail(context, segment.end)?;
            let marked = found.marked_offset(segment.header.id);
            found.known_durable = known_durable.max(tail.known_durable).max(marked);
            if segment.size < segment.header.size {
                found.record_damage(end, "the file is shorter than its header records");
            } else if found.known_durable > segment.end {
                found.record_damage(end, "invalid frame in data known to be durable");
            } else if tail.bytes > 0 {
                found.torn = Some(TornTail {
                    after: found.last,
                    bytes: tail.bytes,
                });
            }
        }
    }
    Ok(())
}

/// The data after the last valid frame.
struct Tail {
    /// The highest durable offset recorded by a frame in the tail.
    known_durable: u32,
    /// Length of the tail, up to the end of this segment's last complete or torn frame.
    bytes: u64,
}

/// A buffered reader for a segment file.
struct SegmentScanner {
    file: Arc<dyn DiskFile>,
    size: u32,
    start: u32,
    buffer: Vec<u8>,
}

impl SegmentScanner {
    fn new(file: Arc<dyn DiskFile>, size: u32) -> Self {
        Self {
            file,
            size,
            start: 0,
            buffer: Vec::new(),
        }
    }

    /// Returns `wanted` bytes at `offset`, or fewer at the end of the file.
    fn at(&mut self, offset: u32, wanted: usize) -> Result<&[u8], LogError> {
        let wanted = wanted.min(self.size.saturating_sub(offset) as usize);
        let is_buffered =
            offset >= self.start && (offset - self.start) as usize + wanted <= self.buffer.len();
        if !is_buffered {
            let max = self.size.saturating_sub(offset) as usize;
            self.buffer.resize(wanted.max(SCAN_CHUNK_BYTES).min(max), 0);
            let count = self
                .file
                .read_at(&mut self.buffer, u64::from(offset))
                .map_err(LogError::io("read a segment"))?;
            self.buffer.truncate(count);
            self.start = offset;
        }
        let from = ((offset - self.start) as usize).min(self.buffer.len());
        let to = (from + wanted).min(self.buffer.len());
        Ok(&self.buffer[from..to])
    }

    /// Validates the frame at `offset`. An entry of a newer version ends recovery, which would
    /// otherwise truncate it as a torn tail or report it as damage.
    fn frame(
        &mut self,
        context: FrameContext,
        offset: u32,
    ) -> Result<Result<super::frame::FrameHeader, FrameError>, LogError> {
        let checked = match check_frame(context, self.at(offset, FRAME_HEADER_BYTES)?) {
            Err(FrameError::Short { needed }) => check_frame(context, self.at(offset, needed)?),
            checked => checked,
        };
        match checked {
            Err(FrameError::UnknownKind { kind }) => Err(LogError::NewerEntry {
                segment: context.segment,
                offset,
                kind,
            }),
            checked => Ok(checked),
        }
    }

    /// Searches for frames of this segment after `end`, where the valid frames stop.
    fn tail(&mut self, context: FrameContext, end: u32) -> Result<Tail, LogError> {
        let step = u32::try_from(FRAME_ALIGN_BYTES).expect("the alignment fits in 32 bits");
        let mut tail = Tail {
            known_durable: 0,
            bytes: 0,
        };
        let mut offset = end;
        // No frame begins in the zeros at the end of a preallocated segment.
        let used = self.used_bytes(end)?;
        while offset < used {
            let header_bytes = self.at(offset, FRAME_HEADER_BYTES)?;
            if peek_segment(header_bytes) != Some(context.segment) {
                offset = offset.saturating_add(step);
                continue;
            }
            let Ok(frame) = self.frame(context, offset)? else {
                offset = offset.saturating_add(step);
                continue;
            };
            let bytes = u32::try_from(frame.bytes).expect("the frame lies within the segment");
            offset += bytes;
            tail.known_durable = tail.known_durable.max(frame.durable);
            tail.bytes = u64::from(offset - end);
        }
        if tail.bytes == 0 {
            tail.bytes = self.torn_bytes(context, end)?;
        }
        Ok(tail)
    }

    /// Returns where the zeros at the segment's end begin, or `from` if that is later.
    fn used_bytes(&mut self, from: u32) -> Result<u32, LogError> {
        let mut used = from;
        for offset in (from..self.size).step_by(SCAN_CHUNK_BYTES) {
            if let len @ 1.. = used_len(self.at(offset, SCAN_CHUNK_BYTES)?) {
                used = offset + u32::try_from(len).expect("the chunk lies within the segment");
            }
        }
        Ok(used)
    }

    /// Returns the size of the torn frame at `end`, or 0 if its header is unreadable.
    fn torn_bytes(&mut self, context: FrameContext, end: u32) -> Result<u64, LogError> {
        let max = u64::from(self.size.saturating_sub(end));
        let header_bytes = self.at(end, FRAME_HEADER_BYTES)?;
        if peek_segment(header_bytes) != Some(context.segment) {
            return Ok(0);
        }
        Ok((frame_bytes(u32_at(header_bytes, 0) as usize) as u64).min(max))
    }
}
