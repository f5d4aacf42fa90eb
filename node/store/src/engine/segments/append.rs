//! Writes one segment: first its records, and then the footer that seals it.

use std::sync::Arc;

use super::file::{Directory, SegmentFile};
use super::format::{self, CHECKSUM_BYTES, Footer};
use super::index::Index;
use super::key::Key;
use crate::engine::error::EngineError;
use crate::engine::options::Summarize;
use crate::limits::{SUMMARIES_DIVISOR, SUMMARIES_TRIAL_BYTES, WRITE_BUFFER_RETAINED_BYTES};

/// The summaries of a segment's records so far.
struct Summaries {
    summarize: Summarize,
    /// Each record's summary, preceded by its size.
    encoded: Vec<u8>,
}

impl Summaries {
    fn push(&mut self, value: &[u8]) {
        let summary = (self.summarize)(value);
        format::put_varint(&mut self.encoded, summary.len() as u128);
        self.encoded.extend_from_slice(&summary);
    }

    fn bytes(&self) -> u64 {
        self.encoded.len() as u64
    }
}

pub(super) struct Appender {
    file: Arc<SegmentFile>,
    /// The bytes that are not written to the file yet.
    buffer: Vec<u8>,
    /// The number of bytes that the file has.
    written: u64,
    count: u32,
    last: Option<Key>,
    /// `None` if summaries are not wanted, or have grown too large to be of use.
    summaries: Option<Summaries>,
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
            summaries: summarize.map(|summarize| Summaries {
                summarize,
                encoded: Vec::new(),
            }),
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

    /// Accounts for a record that is already in the file.
    pub fn skip(&mut self, key: Key, value: &[u8]) {
        self.written += (format::HEADER_BYTES + value.len()) as u64;
        self.count_record(key, value);
    }

    pub fn append(&mut self, key: Key, value: &[u8]) -> Result<(), EngineError> {
        let address = (self.file.id, self.bytes());
        format::put_record(&mut self.buffer, address, key, value);
        self.count_record(key, value);
        if self.buffer.len() >= WRITE_BUFFER_RETAINED_BYTES / 2 {
            return self.flush();
        }
        Ok(())
    }

    fn count_record(&mut self, key: Key, value: &[u8]) {
        assert!(self.accepts(key), "a segment's keys ascend");
        self.last = Some(key);
        self.count += 1;
        let bytes_max = SUMMARIES_TRIAL_BYTES.max(self.bytes() / SUMMARIES_DIVISOR);
        if let Some(summaries) = &mut self.summaries {
            summaries.push(value);
            if summaries.bytes() > bytes_max {
                self.summaries = None;
            }
        }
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
        let summaries = self.summaries.take();
        let summaries =
            summaries.filter(|summaries| summaries.bytes() <= index.bytes() / SUMMARIES_DIVISOR);
        let mut put = |payload: &[u8]| {
            let address = (self.file.id, self.bytes());
            format::put_block(&mut self.buffer, address, &[payload]);
            u32::try_from(CHECKSUM_BYTES + payload.len()).expect("a footer is smaller than 4 GiB")
        };
        let footer = Footer {
            index_bytes: put(index.encoded()),
            summaries_bytes: summaries.map_or(0, |summaries| put(&summaries.encoded)),
        };
        self.flush()?;
        Ok(footer)
    }
}
