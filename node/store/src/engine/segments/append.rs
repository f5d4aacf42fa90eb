//! Writes one segment: its records, and at last its footer.

use std::sync::Arc;

use super::file::{Directory, SegmentFile};
use super::format::{self, CHECKSUM_BYTES, Footer};
use super::index::{Index, Key};
use crate::engine::{EngineError, Summarize};
use crate::limits::{SUMMARIES_DIVISOR, SUMMARIES_TRIAL_BYTES, WRITE_BUFFER_RETAINED_BYTES};

pub(super) struct Appender {
    file: Arc<SegmentFile>,
    /// The bytes after `written`.
    buffer: Vec<u8>,
    written: u64,
    count: u32,
    last: Option<Key>,
    /// The summary of each record, behind its size. `None` once they are too large to be of use.
    summaries: Option<(Summarize, Vec<u8>)>,
}

impl Appender {
    pub fn create(dir: &Arc<Directory>, summarize: Option<Summarize>) -> Result<Self, EngineError> {
        Ok(Self::of(dir.create()?, summarize))
    }

    /// Appends to a file that is open for writing, after the records given to [`Appender::skip`].
    pub fn of(file: Arc<SegmentFile>, summarize: Option<Summarize>) -> Self {
        Self {
            file,
            buffer: Vec::new(),
            written: 0,
            count: 0,
            last: None,
            summaries: summarize.map(|it| (it, Vec::new())),
        }
    }

    pub const fn file(&self) -> &Arc<SegmentFile> {
        &self.file
    }

    pub const fn bytes(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    pub const fn count(&self) -> u32 {
        self.count
    }

    pub fn accepts(&self, key: Key) -> bool {
        self.last < Some(key)
    }

    /// Passes over a record that the file already has.
    pub fn skip(&mut self, key: Key, value: &[u8]) {
        self.written += (format::HEADER_BYTES + value.len()) as u64;
        self.note(key, value);
    }

    pub fn append(&mut self, key: Key, value: &[u8]) -> Result<(), EngineError> {
        let address = (self.file.id, self.bytes());
        format::put_record(&mut self.buffer, address, key, value);
        self.note(key, value);
        if self.buffer.len() >= WRITE_BUFFER_RETAINED_BYTES / 2 {
            return self.flush();
        }
        Ok(())
    }

    fn note(&mut self, key: Key, value: &[u8]) {
        assert!(self.accepts(key), "a segment's keys ascend");
        (self.last, self.count) = (Some(key), self.count + 1);
        let bytes_max = SUMMARIES_TRIAL_BYTES.max(self.bytes() / SUMMARIES_DIVISOR);
        self.summaries.take_if(|(summarize, summaries)| {
            let summary = summarize(value);
            format::put_varint(summaries, summary.len() as u128);
            summaries.extend_from_slice(&summary);
            summaries.len() as u64 > bytes_max
        });
    }

    /// Makes the appended records readable.
    pub fn flush(&mut self) -> Result<(), EngineError> {
        if !self.buffer.is_empty() {
            self.file.write(&self.buffer, self.written)?;
            self.written = self.bytes();
            self.buffer.clear();
            self.buffer.shrink_to(WRITE_BUFFER_RETAINED_BYTES);
        }
        Ok(())
    }

    /// Writes the footer. `index` must list the appended records.
    pub fn seal(mut self, index: &Index) -> Result<Footer, EngineError> {
        assert_eq!(index.bytes(), self.bytes(), "the index lists the records");
        let summaries = self.summaries.take().map(|(_, summaries)| summaries);
        let summaries = summaries.filter(|it| it.len() as u64 <= index.bytes() / SUMMARIES_DIVISOR);
        let mut put = |payload: &[u8]| {
            let address = (self.file.id, self.bytes());
            format::put_block(&mut self.buffer, address, &[payload]);
            u32::try_from(CHECKSUM_BYTES + payload.len()).expect("a footer is smaller than 4 GiB")
        };
        let footer = Footer {
            index_bytes: put(index.encoded()),
            summaries_bytes: summaries.as_deref().map_or(0, put),
        };
        self.flush().map(|()| footer)
    }
}
