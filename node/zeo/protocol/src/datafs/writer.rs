//! Writes a `Data.fs`, one record at a time.

use std::collections::HashMap;
use std::io::{self, Read, Seek, SeekFrom, Write};

use bytes::BufMut;

use super::header::{ReadAt, RecordHeader, TransactionHeader};
use super::{FileError, Magic, Record, Transaction, invalid};
use crate::limits::{BACK_POINTER_SEARCH_MAX, FILE_BUFFER_BYTES};
use crate::{Oid, Tid};

const PAGE: usize = 32;
/// The length and status of an unfinished transaction that extends past any file's end.
const UNFINISHED: [u8; 9] = *b"\x40\0\0\0\0\0\0\0c";

/// The offset of each object's newest record. Object IDs are mostly consecutive, so pages of them
/// take little more than eight bytes an object.
#[derive(Default)]
pub struct Index(HashMap<u64, Box<[u64; PAGE]>>);

impl Index {
    /// Notes a record of an existing file. Records must be added in the file's order.
    pub fn add(&mut self, oid: Oid, offset: u64) {
        *self.entry(oid) = offset;
    }

    fn entry(&mut self, oid: Oid) -> &mut u64 {
        let page = self.0.entry(oid.0 / PAGE as u64).or_default();
        &mut page[usize::from(oid.to_bytes()[7]) % PAGE]
    }
}

/// A buffered file that can be read and patched.
struct Sink<F> {
    file: F,
    written: u64,
    buffer: Vec<u8>,
}

impl<F: Read + Write + Seek> Sink<F> {
    fn size(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.seek(SeekFrom::Start(self.written))?;
        self.file.write_all(&self.buffer)?;
        self.written = self.size();
        self.buffer.clear();
        Ok(())
    }

    fn flush_if_full(&mut self) -> io::Result<()> {
        if self.buffer.len() >= FILE_BUFFER_BYTES {
            self.flush()
        } else {
            Ok(())
        }
    }

    /// Overwrites bytes that were appended together, and so are all flushed or all buffered.
    fn patch(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if let Some(at) = offset
            .checked_sub(self.written)
            .and_then(|at| usize::try_from(at).ok())
        {
            self.buffer[at..at + bytes.len()].copy_from_slice(bytes);
            return Ok(());
        }
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.write_all(bytes)
    }
}

impl<F: Read + Write + Seek> ReadAt for Sink<F> {
    fn read_at(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if offset + out.len() as u64 > self.written {
            self.flush()?;
        }
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.read_exact(out)
    }
}

/// Writes or extends a file. Memory grows with the number of objects, because each record points to the
/// previous revision.
pub struct Writer<F> {
    sink: Sink<F>,
    index: Index,
    tid: Tid,
    /// The offset of the open transaction.
    transaction: Option<u64>,
    /// The offset of the first appended transaction, and its true length and status.
    withheld: Option<(u64, [u8; 9])>,
}

impl<F: Read + Write + Seek> Writer<F> {
    /// Starts an empty file.
    pub fn new(file: F, magic: Magic) -> Self {
        let sink = Sink {
            file,
            written: 0,
            buffer: magic.bytes().to_vec(),
        };
        Self {
            sink,
            index: Index::default(),
            tid: Tid::ZERO,
            transaction: None,
            withheld: None,
        }
    }

    /// Continues a file of `size` bytes that ends with the transaction `tid`. Until
    /// [`Writer::finish`], readers take all that is added for one unfinished transaction.
    pub fn append(file: F, size: u64, tid: Tid, index: Index) -> Self {
        let sink = Sink {
            file,
            written: size,
            buffer: Vec::new(),
        };
        Self {
            sink,
            index,
            tid,
            transaction: None,
            withheld: Some((size, UNFINISHED)),
        }
    }

    /// Whether the file has a record of the object.
    pub fn contains(&mut self, oid: Oid) -> bool {
        *self.index.entry(oid) != 0
    }

    /// The bytes written so far.
    pub fn size(&self) -> u64 {
        self.sink.size()
    }

    /// Ends the open transaction, if any, and starts the next.
    pub fn begin(&mut self, transaction: &Transaction) -> Result<(), FileError> {
        self.end()?;
        let offset = self.size();
        let tid = transaction.tid;
        if tid <= self.tid {
            return invalid(
                offset,
                format!("transaction {tid} is not later than {}", self.tid),
            );
        }
        let parts = [
            &transaction.user,
            &transaction.description,
            &transaction.extension,
        ];
        let [Ok(user), Ok(description), Ok(extension)] = parts.map(|part| part.len().try_into())
        else {
            return invalid(
                offset,
                format!("metadata of transaction {tid} exceeds 65535 bytes"),
            );
        };
        let status = transaction.status().as_bytes()[0];
        let metadata = [user, description, extension];
        TransactionHeader {
            tid,
            length: 0,
            status,
            metadata,
        }
        .write(&mut self.sink.buffer);
        if let Some((_, withheld)) = self.withheld.as_mut().filter(|(at, _)| *at == offset) {
            withheld[8] = status;
            self.sink
                .patch(offset + TransactionHeader::LENGTH_AT, &UNFINISHED)?;
        }
        for part in parts {
            self.sink.buffer.put_slice(part);
        }
        (self.tid, self.transaction) = (tid, Some(offset));
        Ok(())
    }

    /// Adds a record to the open transaction.
    pub fn record(&mut self, record: &Record) -> Result<(), FileError> {
        let offset = self.size();
        let oid = record.oid;
        let Some(transaction) = self.transaction else {
            return invalid(offset, "a record needs a transaction");
        };
        if record.data.as_ref().is_some_and(bytes::Bytes::is_empty) {
            return invalid(
                offset,
                format!("object {oid} has an empty record in {}", self.tid),
            );
        }
        let newest = std::mem::replace(self.index.entry(oid), offset);
        let previous = if newest > transaction {
            RecordHeader::read(&mut self.sink, newest, offset)?.previous
        } else {
            newest
        };
        let back = self.back_pointer(record, previous)?;
        let data = record.data.as_ref().filter(|_| back.is_none());
        let data_len = data.map_or(0, bytes::Bytes::len);
        let buffer = &mut self.sink.buffer;
        RecordHeader {
            oid,
            tid: self.tid,
            previous,
            transaction,
            data_len,
        }
        .write(buffer);
        match data {
            Some(data) => buffer.put_slice(data),
            None => buffer.put_u64(back.unwrap_or(0)),
        }
        Ok(self.sink.flush_if_full()?)
    }

    /// Finds the revision that `record` repeats, searching back from the one at `offset`.
    fn back_pointer(&mut self, record: &Record, mut offset: u64) -> Result<Option<u64>, FileError> {
        let (Some(wanted), end) = (record.data_txn, self.size()) else {
            return Ok(None);
        };
        for _ in 0..BACK_POINTER_SEARCH_MAX {
            if offset == 0 {
                break;
            }
            let header = RecordHeader::read(&mut self.sink, offset, end)?;
            if header.tid <= wanted {
                let same =
                    header.tid == wanted && header.data(&mut self.sink, offset)?.0 == record.data;
                return Ok(same.then_some(offset));
            }
            offset = header.previous;
        }
        Ok(None)
    }

    fn end(&mut self) -> io::Result<()> {
        if let Some(offset) = self.transaction.take() {
            let length = (self.size() - offset).to_be_bytes();
            match &mut self.withheld {
                Some((at, withheld)) if *at == offset => withheld[..8].copy_from_slice(&length),
                _ => self
                    .sink
                    .patch(offset + TransactionHeader::LENGTH_AT, &length)?,
            }
            self.sink.buffer.put_slice(&length);
        }
        self.sink.flush_if_full()
    }

    /// Ends the open transaction and writes the buffer. An extended file must be synced between this
    /// and [`Writer::finish`].
    pub fn flush(&mut self) -> io::Result<()> {
        self.end()?;
        self.sink.flush()
    }

    /// Completes the file and returns it. It is not yet synced.
    pub fn finish(mut self) -> Result<F, FileError> {
        self.flush()?;
        if let Some((at, withheld)) = self.withheld.filter(|(at, _)| *at < self.size()) {
            self.sink
                .patch(at + TransactionHeader::LENGTH_AT, &withheld)?;
        }
        Ok(self.sink.file)
    }
}
