//! Buffered sequential reads of length-prefixed items from a range of a file.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use crate::command::Change;
use crate::error::{Result, StoreError};
use crate::files::File;
use crate::frame::{PREFIX_BYTES, frame_len};
use crate::limits::IO_BYTES;

const FIRST_READ_BYTES: usize = 4 << 10;

/// Reads a range of a file, followed by a suffix in memory.
#[derive(Clone)]
pub(crate) struct Scanner {
    file: Option<Arc<dyn File>>,
    /// The part of the file that is not buffered yet.
    unread: Range<u64>,
    buffer: Bytes,
    suffix: Bytes,
    /// The size of the next read. It grows, because many scanners read only a header.
    read_bytes: usize,
    /// The CRC-32C of what was read from the file, if requested.
    checksum: Option<u32>,
}

impl Scanner {
    pub fn new(file: Arc<dyn File>, range: Range<u64>) -> Self {
        Self {
            file: Some(file),
            unread: range,
            ..Self::in_memory(Bytes::new())
        }
    }

    pub fn in_memory(bytes: Bytes) -> Self {
        Self {
            file: None,
            unread: 0..0,
            buffer: bytes,
            suffix: Bytes::new(),
            read_bytes: FIRST_READ_BYTES,
            checksum: None,
        }
    }

    pub fn followed_by(self, suffix: Bytes) -> Self {
        Self { suffix, ..self }
    }

    pub fn with_checksum(self) -> Self {
        Self {
            checksum: Some(0),
            ..self
        }
    }

    pub fn checksum(&self) -> Option<u32> {
        self.checksum
    }

    /// The file offset of the next item. Meaningless with a suffix.
    pub fn offset(&self) -> u64 {
        self.unread.start - self.buffer.len() as u64
    }

    /// Skips ahead to `range` if this scanner covers it, and returns whether it did.
    pub fn skip_to(&mut self, range: &Range<u64>) -> bool {
        let Some(ahead) = range.start.checked_sub(self.offset()) else {
            return false;
        };
        if range.end > self.unread.end {
            return false;
        }
        match usize::try_from(ahead) {
            Ok(ahead) if ahead <= self.buffer.len() => self.buffer.advance(ahead),
            _ => self.restart_at(range.start),
        }
        true
    }

    /// Frees what was read ahead. Only for a file without a suffix or a checksum.
    pub fn release_buffer(&mut self) {
        self.restart_at(self.offset());
    }

    fn restart_at(&mut self, offset: u64) {
        (self.unread.start, self.buffer) = (offset, Bytes::new());
        self.read_bytes = FIRST_READ_BYTES;
    }

    /// The unverified length of the next frame, which is not read.
    pub fn next_frame_len(&mut self) -> Result<Option<u64>> {
        self.fill(PREFIX_BYTES)?;
        Ok(frame_len(&self.buffer).map(|len| len as u64))
    }

    /// The next frame of a record file, not yet verified.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>> {
        self.next_item(PREFIX_BYTES, frame_len)
    }

    /// The next change of a commit.
    pub fn next_change(&mut self) -> Result<Option<Change>> {
        let item = self.next_item(Change::HEADER_BYTES, Change::encoded_len)?;
        item.map(Change::decode).transpose()
    }

    fn next_item(
        &mut self,
        prefix_bytes: usize,
        len_of: fn(&[u8]) -> Option<usize>,
    ) -> Result<Option<Bytes>> {
        self.fill(prefix_bytes)?;
        if self.buffer.is_empty() {
            return Ok(None);
        }
        let rest = (self.buffer.len() + self.suffix.len()) as u64;
        let rest = rest + (self.unread.end - self.unread.start);
        // Checked before reading, because a damaged length could be huge.
        let len = len_of(&self.buffer).filter(|len| *len as u64 <= rest);
        let len = len.ok_or_else(|| StoreError::damaged("an item has an invalid length"))?;
        self.fill(len)?;
        Ok(Some(self.buffer.split_to(len)))
    }

    /// Buffers at least `wanted` bytes, or all that are left.
    fn fill(&mut self, wanted: usize) -> Result<()> {
        let held = self.buffer.len();
        if held >= wanted || (self.unread.is_empty() && self.suffix.is_empty()) {
            return Ok(());
        }
        let unread = usize::try_from(self.unread.end - self.unread.start).unwrap_or(usize::MAX);
        let count = (wanted - held).max(self.read_bytes).min(unread);
        self.read_bytes = IO_BYTES.min(4 * self.read_bytes);
        let mut buffer = vec![0; held + count];
        buffer[..held].copy_from_slice(&self.buffer);
        if let Some(file) = &self.file {
            file.read_at(&mut buffer[held..], self.unread.start)?;
        }
        self.unread.start += count as u64;
        if let Some(checksum) = &mut self.checksum {
            *checksum = crc32c::crc32c_append(*checksum, &buffer[held..]);
        }
        if self.unread.is_empty() {
            buffer.extend_from_slice(&std::mem::take(&mut self.suffix));
        }
        self.buffer = buffer.into();
        Ok(())
    }
}
