//! Reads a `Data.fs` in order, one record at a time.

use std::io::{self, BufReader, Read, Seek, SeekFrom};

use super::header::{ReadAt, RecordHeader, TransactionHeader, WORD};
use super::{FileError, Magic, Record, Transaction, invalid};
use crate::Tid;
use crate::limits::FILE_BUFFER_BYTES;

struct Source<F> {
    file: BufReader<F>,
    position: u64,
}

impl<F: Read + Seek> ReadAt for Source<F> {
    fn read_at(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file
            .seek_relative(offset.wrapping_sub(self.position).cast_signed())?;
        self.position = offset + out.len() as u64;
        self.file.read_exact(out)
    }
}

/// A validating reader. It ignores what is appended after it was opened, and must not be used after
/// an error.
pub struct Reader<F> {
    source: Source<F>,
    magic: Magic,
    size: u64,
    tid: Tid,
    /// The offsets of the current transaction, its next record and the end of its records.
    transaction: u64,
    record: u64,
    records_end: u64,
    next_transaction: u64,
    unfinished: Option<u64>,
}

impl<F: Read + Seek> Reader<F> {
    /// Checks the magic number.
    pub fn new(mut file: F) -> Result<Self, FileError> {
        let size = file.seek(SeekFrom::End(0))?;
        if size < Magic::LEN {
            return Err(FileError::Magic);
        }
        let file = BufReader::with_capacity(FILE_BUFFER_BYTES, file);
        let mut source = Source {
            file,
            position: size,
        };
        let found = source.array_at(0)?;
        let magic = [Magic::Python2, Magic::Python3]
            .into_iter()
            .find(|m| m.bytes() == found);
        Ok(Self {
            source,
            magic: magic.ok_or(FileError::Magic)?,
            size,
            tid: Tid::ZERO,
            transaction: 0,
            record: 0,
            records_end: 0,
            next_transaction: Magic::LEN,
            unfinished: None,
        })
    }

    /// The magic number.
    pub fn magic(&self) -> Magic {
        self.magic
    }

    /// The size of the file.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The offset of the next record of the current transaction.
    pub fn offset(&self) -> u64 {
        self.record
    }

    /// The offset of a last transaction that was voted but never committed, once it is reached.
    pub fn unfinished(&self) -> Option<u64> {
        self.unfinished
    }

    /// Starts again at the first transaction.
    pub fn rewind(&mut self) {
        (self.tid, self.record, self.records_end) = (Tid::ZERO, 0, 0);
        self.next_transaction = Magic::LEN;
    }

    /// Moves to the next committed transaction. As in ZODB, those that ZODB 3's non-transactional
    /// undo marked, and an unfinished one at the end, are skipped.
    pub fn next_transaction(&mut self) -> Result<Option<Transaction>, FileError> {
        self.record = self.records_end;
        while self.next_transaction < self.size {
            let offset = self.next_transaction;
            let Some(header) = self.header(offset)? else {
                (self.unfinished, self.size) = (Some(offset), offset);
                break;
            };
            self.tid = header.tid;
            self.next_transaction = offset + header.length + WORD;
            if header.status == b'u' {
                continue;
            }
            let [user, description, extension] = header.metadata.map(usize::from);
            let metadata_at = offset + TransactionHeader::LEN;
            let mut metadata = self
                .source
                .bytes_at(metadata_at, user + description + extension)?;
            self.transaction = offset;
            (self.record, self.records_end) = (offset + header.size(), offset + header.length);
            return Ok(Some(Transaction {
                tid: header.tid,
                packed: header.status == b'p',
                user: metadata.split_to(user),
                description: metadata.split_to(description),
                extension: metadata,
            }));
        }
        Ok(None)
    }

    /// Reads and checks a transaction header. `None` is an unfinished last transaction.
    fn header(&mut self, offset: u64) -> Result<Option<TransactionHeader>, FileError> {
        let room = self.size - offset;
        if room < TransactionHeader::LEN {
            return Err(FileError::Truncated(offset));
        }
        let header = TransactionHeader::read(&mut self.source, offset)?;
        let size = header.length.saturating_add(WORD);
        if !b" puc".contains(&header.status) {
            let status = header.status.escape_ascii();
            invalid(
                offset,
                format!("the transaction has the unknown status '{status}'"),
            )
        } else if header.length < header.size() {
            invalid(offset, "the transaction is shorter than its header")
        } else if header.status == b'c' && size >= room {
            Ok(None)
        } else if header.status == b'c' {
            invalid(offset, "more data follows an unfinished transaction")
        } else if size > room {
            Err(FileError::Truncated(offset))
        } else if header.tid <= self.tid {
            invalid(
                offset,
                format!("transaction {} is not later than {}", header.tid, self.tid),
            )
        } else if self.source.word_at(offset + header.length)? != header.length {
            invalid(
                offset,
                "the lengths at the start and the end of the transaction differ",
            )
        } else {
            Ok(Some(header))
        }
    }

    /// Reads the next record of the current transaction.
    pub fn next_record(&mut self) -> Result<Option<Record>, FileError> {
        let offset = self.record;
        if offset == self.records_end {
            return Ok(None);
        }
        let header = RecordHeader::read(&mut self.source, offset, self.records_end)?;
        if header.tid != self.tid || header.transaction != self.transaction {
            return invalid(
                offset,
                "the record does not belong to the transaction around it",
            );
        }
        if header.previous >= offset {
            return invalid(offset, "the record's previous revision does not precede it");
        }
        let (data, data_txn) = header.data(&mut self.source, offset)?;
        self.record += header.size();
        Ok(Some(Record {
            oid: header.oid,
            data,
            data_txn: data_txn.filter(|&tid| tid < self.tid),
        }))
    }
}
