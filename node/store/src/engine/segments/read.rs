//! Reads records, each verified by its checksum.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};

use super::file::SegmentFile;
use super::format::{self, HEADER_BYTES};
use super::index::{Entry, Place};
use super::key::{Key, key_bytes};
use super::list::{List, Segment};
use crate::engine::error::EngineError;
use crate::engine::interface::Pair;
use crate::limits::{READ_CHUNK_BYTES, RECORD_READ_MIN_BYTES};

/// The value of the record at the start of `bytes`.
fn verified<'a>(
    file: &SegmentFile,
    entry: Entry,
    bytes: &'a [u8],
) -> Result<&'a [u8], EngineError> {
    match format::record((file.id, entry.offset), bytes) {
        Some((key, value)) if key == entry.key => Ok(value),
        _ => Err(file.damaged(entry.offset)),
    }
}

/// Reads one value, and nothing around it.
pub(super) fn value(file: &Arc<SegmentFile>, entry: Entry) -> Result<Bytes, EngineError> {
    let mut record = Vec::new();
    file.read(&mut record, entry.offset, entry.bytes())?;
    verified(file, entry, &record)?;
    // Unlike a slice, this allocates no reference count.
    let mut value = Bytes::from(record);
    value.advance(HEADER_BYTES);
    Ok(value)
}

/// Reads a block of a footer. Returns `None` if it is unusable; the caller then gets the same result
/// from the records, more slowly.
pub(super) fn footer_block(
    file: &Arc<SegmentFile>,
    (offset, bytes): (u64, usize),
) -> Option<Bytes> {
    let mut block = Vec::new();
    let read = file.handle().ok().and_then(|handle| {
        block.resize(bytes, 0);
        std::os::unix::fs::FileExt::read_exact_at(&*handle, &mut block, offset).ok()
    });
    let block = Bytes::from(block);
    let payload = read.and_then(|()| format::verify_block((file.id, offset), &block));
    if payload.is_none() {
        tracing::warn!(file = %file.path.display(), "a segment's footer is unusable; reading its records instead");
    }
    payload.map(|payload| block.slice_ref(payload))
}

/// A read-ahead buffer for one file. It grows while the reads are sequential.
#[derive(Default)]
pub(super) struct Window {
    offset: u64,
    buffer: Vec<u8>,
}

impl Window {
    /// Returns at least `bytes` of the file from `offset` on, or fewer if the file ends first.
    pub fn at(
        &mut self,
        file: &Arc<SegmentFile>,
        offset: u64,
        bytes: usize,
    ) -> Result<&[u8], EngineError> {
        let skipped = offset.checked_sub(self.offset);
        let skipped = skipped.and_then(|distance| usize::try_from(distance).ok());
        let held = self.buffer.len();
        if let Some(skipped) = skipped.filter(|distance| distance + bytes <= held) {
            return Ok(&self.buffer[skipped..]);
        }
        let is_sequential = skipped.is_some_and(|distance| distance <= 2 * held);
        let ahead = if is_sequential { 4 * held } else { 0 };
        let ahead = ahead.clamp(RECORD_READ_MIN_BYTES, READ_CHUNK_BYTES);
        self.offset = offset;
        // An unreadable sector further on must not fail this read.
        if ahead <= bytes || file.try_read(&mut self.buffer, offset, ahead).is_err() {
            file.read(&mut self.buffer, offset, bytes)?;
        }
        Ok(&self.buffer)
    }
}

/// A segment's next live record.
struct Cursor {
    segment: Arc<Segment>,
    entry: Entry,
    after: Place,
    window: Window,
    /// The summaries that have not been passed yet, and the ordinal of the first of them.
    summaries: Option<(Bytes, u32)>,
}

impl Cursor {
    /// Starts at `from`. Returns `None` if no live record follows.
    fn new(segment: &Arc<Segment>, from: Key, summarized: bool) -> Option<Self> {
        let (entry, after) = segment.index.seek(from)?;
        let mut cursor = Self {
            segment: Arc::clone(segment),
            entry,
            after,
            window: Window::default(),
            summaries: None,
        };
        if !segment.is_live(entry) {
            cursor.advance()?;
        }
        let footer = segment.footer.filter(|_| summarized);
        let block = footer.and_then(|footer| footer.blocks(segment.index.bytes()).nth(1));
        let summaries = block.and_then(|block| footer_block(&segment.file, block));
        cursor.summaries = summaries.map(|summaries| (summaries, 0));
        Some(cursor)
    }

    fn advance(&mut self) -> Option<()> {
        loop {
            self.entry = self.segment.index.next(&mut self.after)?;
            if self.segment.is_live(self.entry) {
                return Some(());
            }
        }
    }

    fn summary(&mut self) -> Option<Bytes> {
        let (summaries, ordinal) = self.summaries.as_mut()?;
        loop {
            let mut rest = &summaries[..];
            let bytes = usize::try_from(format::take_varint(&mut rest)?).ok()?;
            let summary = summaries.slice_ref(rest.split_off(..bytes)?);
            (*summaries, *ordinal) = (summaries.slice_ref(rest), *ordinal + 1);
            if *ordinal > self.entry.ordinal {
                return Some(summary);
            }
        }
    }

    fn value(&mut self) -> Result<&[u8], EngineError> {
        let file = &self.segment.file;
        let entry = self.entry;
        let bytes = self.window.at(file, entry.offset, entry.bytes())?;
        verified(file, entry, bytes)
    }
}

/// The live records of a range, in ascending order.
pub(super) struct Records {
    list: Arc<List>,
    keys: Range<Key>,
    summarized: bool,
    /// The position of the first segment that has had no cursor.
    unopened: usize,
    /// The open cursors. There is more than one only where segments overlap.
    cursors: Vec<Cursor>,
}

impl Records {
    pub fn new(list: Arc<List>, keys: Range<Key>, summarized: bool) -> Self {
        Self {
            unopened: list.first_reaching(keys.start),
            list,
            keys,
            summarized,
            cursors: Vec::new(),
        }
    }

    /// Calls `read` with the cursor of the next record.
    fn step<T>(&mut self, read: impl FnOnce(&mut Cursor) -> T) -> Option<T> {
        let at = loop {
            let keys = self.cursors.iter().map(|cursor| cursor.entry.key);
            let lowest = keys
                .zip(0_usize..)
                .min()
                .filter(|&(key, _)| key < self.keys.end);
            let limit = lowest.map_or(self.keys.end, |(key, _)| key);
            match self.list.get(self.unopened) {
                Some(segment) if segment.index.first() < limit => {
                    let cursor = Cursor::new(segment, self.keys.start, self.summarized);
                    self.cursors.extend(cursor);
                    self.unopened += 1;
                }
                _ => break lowest?.1,
            }
        };
        let result = read(&mut self.cursors[at]);
        if self.cursors[at].advance().is_none() {
            self.cursors.swap_remove(at);
        }
        Some(result)
    }

    /// Passes the next record to `take`, without copying it.
    pub fn next_with<T>(
        &mut self,
        take: impl FnOnce(Key, &[u8]) -> Result<T, EngineError>,
    ) -> Option<Result<T, EngineError>> {
        self.step(|cursor| take(cursor.entry.key, cursor.value()?))
    }
}

impl Iterator for Records {
    type Item = Result<Pair, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(|cursor| {
            let key = Bytes::copy_from_slice(&key_bytes(cursor.entry.key));
            match cursor.summary() {
                Some(summary) => Ok((key, summary)),
                None => Ok((key, Bytes::copy_from_slice(cursor.value()?))),
            }
        })
    }
}
