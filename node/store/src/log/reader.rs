//! Concurrent log reads, and the state that readers share with the writer.
//!
//! A reader locates an entry under a short lock and reads the file without it. A segment file is
//! reused only when no reader holds it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::RwLock;
use standby_core::{Entry, Epoch, Index, Position};

use super::cache::Cache;
use super::clock::ClockEntry;
use super::error::LogError;
use super::frame::{FRAME_HEADER_BYTES, FrameContext, FrameError, decode_frame, frame_bytes};
use super::segment::Segment;
use crate::disk::DiskFile;
use crate::limits::READ_CHUNK_BYTES;

/// The log's in-memory state, updated by the writer.
pub(super) struct State {
    pub base: Position,
    pub last: Position,
    /// The last clock entry up to `last`, if it is known.
    pub last_clock: Option<ClockEntry>,
    /// Empty only if the log is damaged from its start.
    pub segments: VecDeque<Segment>,
    /// Each epoch in the log with its first index, in ascending order.
    pub epochs: Vec<(Epoch, Index)>,
    pub cache: Cache,
}

impl State {
    /// Records the next entry, whose frame was written at the end of the last segment.
    pub fn push(&mut self, entry: &Entry) {
        let bytes = u32::try_from(frame_bytes(entry.payload.len()))
            .expect("a frame fits in a segment, whose offsets are 32 bits");
        let index = entry.position.index;
        self.segments
            .back_mut()
            .expect("an append has a segment to write to")
            .record_frame(index, bytes);
        record_epoch(&mut self.epochs, entry.position);
        self.last = entry.position;
        self.cache.push(entry);
    }

    /// Returns the position of `index`, or `None` if the log does not know its epoch.
    pub fn position_of(&self, index: Index) -> Option<Position> {
        if index == self.base.index {
            return Some(self.base);
        }
        if index < self.base.index || index > self.last.index {
            return None;
        }
        let after = self.epochs.partition_point(|(_, first)| *first <= index);
        let (epoch, _) = self.epochs[after.checked_sub(1)?];
        Some(Position::new(epoch, index))
    }

    /// Locates `index`, which must be in the log.
    fn locate(&self, index: Index) -> Extent {
        let after = self
            .segments
            .partition_point(|segment| segment.header.base.index < index);
        let at = after
            .checked_sub(1)
            .expect("the first segment begins at the base");
        let segment = &self.segments[at];
        let next = self.segments.get(at + 1);
        Extent {
            file: Arc::clone(&segment.file),
            context: segment.header.context(),
            from: segment.offset_before(index),
            end: segment.end,
            last: next.map_or(self.last.index, |next| next.header.base.index),
        }
    }
}

/// Adds the epoch of the entry at `position` to `epochs`, if it is new.
pub(super) fn record_epoch(epochs: &mut Vec<(Epoch, Index)>, position: Position) {
    if epochs
        .last()
        .is_none_or(|(epoch, _)| *epoch != position.epoch)
    {
        epochs.push((position.epoch, position.index));
    }
}

/// A byte range of a segment file to scan for frames.
struct Extent {
    file: Arc<dyn DiskFile>,
    context: FrameContext,
    from: u32,
    end: u32,
    last: Index,
}

impl Extent {
    /// Reads entries starting at `from`: at least one, and otherwise up to `max_bytes` or the end
    /// of the range.
    fn read(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let mut taken = Vec::new();
        let mut taken_bytes = 0;
        let mut offset = self.from;
        let mut chunk = Bytes::new();
        let mut next = Index(0);
        let corrupt = |index, source| LogError::Corrupt { index, source };
        while offset < self.end {
            let frame = match decode_frame(self.context, &chunk) {
                Ok(frame) => frame,
                Err(FrameError::Short { .. }) if !taken.is_empty() => break,
                Err(FrameError::Short { needed }) => {
                    chunk = self.fetch(offset, needed.max(READ_CHUNK_BYTES))?;
                    if chunk.len() < needed {
                        return Err(corrupt(from, FrameError::Short { needed }));
                    }
                    continue;
                }
                Err(source) => return Err(corrupt(next.max(from), source)),
            };
            let index = frame.entry.position.index;
            if index > self.last {
                break;
            }
            if index >= from {
                taken_bytes += frame.entry.payload.len();
                if taken_bytes > max_bytes && !taken.is_empty() {
                    break;
                }
                taken.push(frame.entry);
            }
            next = index.next();
            offset += u32::try_from(frame.bytes).expect("the frame ends within the segment");
            chunk = chunk.slice(frame.bytes..);
        }
        if taken
            .first()
            .is_none_or(|entry| entry.position.index != from)
        {
            let needed = FRAME_HEADER_BYTES;
            return Err(corrupt(from, FrameError::Short { needed }));
        }
        Ok(taken)
    }

    fn fetch(&self, offset: u32, wanted: usize) -> Result<Bytes, LogError> {
        let left = (self.end - offset) as usize;
        let mut bytes = BytesMut::zeroed(wanted.min(left));
        let count = self
            .file
            .read_at(&mut bytes, u64::from(offset))
            .map_err(LogError::io("read a segment"))?;
        bytes.truncate(count);
        Ok(bytes.freeze())
    }
}

/// A handle for reading the log concurrently with the writer. Cheap to clone.
#[derive(Clone)]
pub struct LogReader {
    pub(super) state: Arc<RwLock<State>>,
}

impl std::fmt::Debug for LogReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogReader")
            .field("base", &self.base())
            .field("last", &self.last())
            .finish()
    }
}

impl LogReader {
    /// Returns entries starting at `from`: at least one, and otherwise up to `max_bytes` of
    /// payload. Short reads are normal; an empty result means that `from` is past the end. Appended
    /// entries are visible before they are synced.
    ///
    /// # Errors
    /// [`LogError::Released`] if `from` is at or below the base; [`LogError::Io`] or
    /// [`LogError::Corrupt`] if the entry cannot be read back.
    pub fn read(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let extent = {
            let state = self.state.read();
            if from <= state.base.index {
                return Err(LogError::Released {
                    requested: from,
                    first: state.base.index.next(),
                });
            }
            if from > state.last.index {
                return Ok(Vec::new());
            }
            if let Some(entries) = state.cache.read(from, max_bytes) {
                return Ok(entries);
            }
            state.locate(from)
        };
        extent.read(from, max_bytes)
    }

    /// The position before the first entry.
    #[must_use]
    pub fn base(&self) -> Position {
        self.state.read().base
    }

    /// The base, and the last clock entry up to it. That is unknown after a reset, and in the segments of
    /// builds up to 0.8.0.
    #[must_use]
    pub fn base_with_clock(&self) -> (Position, Option<ClockEntry>) {
        let state = self.state.read();
        let first = state.segments.front();
        (state.base, first.and_then(|first| first.clock_before))
    }

    /// The last clock entry, which dates the last write, even if it was released. It is unknown after a
    /// reset, and after a truncation that goes far back.
    #[must_use]
    pub fn last_clock(&self) -> Option<ClockEntry> {
        self.state.read().last_clock
    }

    /// The position of the last entry, synced or not, or the base if the log is empty.
    #[must_use]
    pub fn last(&self) -> Position {
        self.state.read().last
    }

    /// Each epoch in the log with its first index, in ascending order.
    #[must_use]
    pub fn epochs(&self) -> Vec<(Epoch, Index)> {
        self.state.read().epochs.clone()
    }

    /// The size of the entries after `index`, which may be overstated by
    /// [`SPARSE_INDEX_BYTES`](crate::limits::SPARSE_INDEX_BYTES). Released entries do not count.
    #[must_use]
    pub fn bytes_after(&self, index: Index) -> u64 {
        let state = self.state.read();
        if index >= state.last.index {
            return 0;
        }
        let mut bytes = 0;
        for segment in state.segments.iter().rev() {
            bytes += u64::from(segment.end - segment.offset_before(index.next()));
            if segment.header.base.index <= index {
                break;
            }
        }
        bytes
    }

    /// Returns the position of the entry or base at `index`, or `None` outside the log.
    #[must_use]
    pub fn position_of(&self, index: Index) -> Option<Position> {
        self.state.read().position_of(index)
    }
}
