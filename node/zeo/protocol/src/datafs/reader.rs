//! Reads a `Data.fs` in order, one record at a time.

use std::collections::HashMap;
use std::io::{self, BufReader, Read, Seek, SeekFrom};

use super::header::{ReadAt, RecordHeader, TransactionHeader, WORD};
use super::{FileError, Magic, Record, Transaction, invalid};
use crate::Tid;
use crate::limits::{FILE_BUFFER_BYTES, HEADER_REREADS};

struct Source<F> {
    file: BufReader<F>,
    position: u64,
}

impl<F: Read + Seek> ReadAt for Source<F> {
    fn read_at(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file
            .seek_relative(offset.wrapping_sub(self.position).cast_signed())?;
        // Two reads could join the halves of an aborted header and its successor.
        if (1..out.len()).contains(&self.file.buffer().len()) {
            self.file.seek(SeekFrom::Start(offset))?;
        }
        self.position = offset + out.len() as u64;
        self.file.read_exact(out)
    }
}

/// A validating reader of a file that a server may be writing. It may ignore what is appended until
/// [`Reader::refresh`], and must not be used after an error other than [`FileError::Truncated`].
pub struct Reader<F> {
    source: Source<F>,
    magic: Magic,
    size: u64,
    ids: Ids,
    /// The new IDs by the offsets of their transactions, or `None` if renumbering is off.
    renumbered: Option<HashMap<u64, Tid>>,
    /// The offsets of the current transaction, its next record and the end of its records.
    transaction: u64,
    record: u64,
    records_end: u64,
    next_transaction: u64,
    unfinished: Option<u64>,
    /// Where a rewind leads, and the IDs of the transaction before it.
    start: (u64, Ids),
}

/// The IDs of one transaction. They differ only if it is renumbered.
#[derive(Clone, Copy, Default)]
struct Ids {
    stored: Tid,
    assigned: Tid,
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
            ids: Ids::default(),
            renumbered: None,
            transaction: 0,
            record: 0,
            records_end: 0,
            next_transaction: Magic::LEN,
            unfinished: None,
            start: (Magic::LEN, Ids::default()),
        })
    }

    /// Gives a transaction that is not later than the one before it the next ID after that one, instead
    /// of failing. The new IDs depend only on the file, so every read gives the same ones.
    pub fn renumber(&mut self) {
        self.renumbered.get_or_insert_default();
    }

    /// The ID that the current transaction has in the file, and in the names of its blobs.
    pub fn stored_tid(&self) -> Tid {
        self.ids.stored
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

    /// The start of the current transaction.
    pub fn start_of_transaction(&self) -> u64 {
        self.transaction
    }

    /// The end of the current transaction.
    pub fn end(&self) -> u64 {
        self.next_transaction
    }

    /// Whether less than a header follows the current transaction, as at the start of a vote.
    pub fn ends_in_header(&self) -> bool {
        (self.end()..self.end() + TransactionHeader::LEN).contains(&self.size)
    }

    /// Repeats exactly the transactions that were read since the start or the last refresh.
    pub fn rewind(&mut self) {
        (self.size, self.record, self.records_end) = (self.end(), 0, 0);
        (self.next_transaction, self.ids) = self.start;
    }

    /// Moves back to the start of the file, without taking in what was appended.
    pub fn restart(&mut self) {
        self.start = (Magic::LEN, Ids::default());
        (self.next_transaction, self.ids) = self.start;
        (self.record, self.records_end) = (0, 0);
    }

    /// Moves back to the start of the transaction that was read last.
    pub fn repeat_transaction(&mut self) -> Result<Option<Transaction>, FileError> {
        (self.next_transaction, self.ids) = (self.transaction.max(Magic::LEN), Ids::default());
        self.next_transaction()
    }

    /// Takes in what was appended. Returns false if the current transaction is no longer in its place.
    pub fn refresh(&mut self) -> io::Result<bool> {
        self.measure()?;
        (self.start, self.unfinished) = ((self.end(), self.ids), None);
        let tid = self.ids.stored;
        Ok(self.size >= self.end()
            && (tid == Tid::ZERO || self.source.word_at(self.transaction)? == tid.0))
    }

    /// Moves to the next committed transaction. As in ZODB, those that ZODB 3's non-transactional
    /// undo marked, and an unfinished one at the end, are skipped.
    pub fn next_transaction(&mut self) -> Result<Option<Transaction>, FileError> {
        self.record = self.records_end;
        while self.next_transaction < self.size {
            let offset = self.next_transaction;
            let Some(header) = self.settled_header(offset)? else {
                self.unfinished = (self.size > offset).then_some(offset);
                self.size = offset;
                break;
            };
            (self.ids, self.transaction) = (self.assign(header.tid, offset), offset);
            self.next_transaction = offset + header.length + WORD;
            if header.status == b'u' {
                continue;
            }
            let [user, description, extension] = header.metadata.map(usize::from);
            let metadata_at = offset + TransactionHeader::LEN;
            let mut metadata = self
                .source
                .bytes_at(metadata_at, user + description + extension)?;
            (self.record, self.records_end) = (offset + header.size(), offset + header.length);
            return Ok(Some(Transaction {
                tid: self.ids.assigned,
                packed: header.status == b'p',
                user: metadata.split_to(user),
                description: metadata.split_to(description),
                extension: metadata,
            }));
        }
        Ok(None)
    }

    /// The IDs of the transaction at `offset`, which follows the current one.
    fn assign(&mut self, stored: Tid, offset: u64) -> Ids {
        let previous = self.ids.assigned;
        if let Some(renumbered) = self.renumbered.as_mut().filter(|_| stored <= previous) {
            renumbered.insert(offset, previous.next());
        }
        let assigned = self.assigned_tid(stored, offset);
        Ids { stored, assigned }
    }

    /// The ID of a transaction that was read, and that starts at `offset`.
    fn assigned_tid(&self, stored: Tid, offset: u64) -> Tid {
        let renumbered = self.renumbered.as_ref().and_then(|all| all.get(&offset));
        renumbered.copied().unwrap_or(stored)
    }

    /// An abort truncates the file and the next vote takes its place, so the known size may be that
    /// of another transaction.
    fn settled_header(&mut self, offset: u64) -> Result<Option<TransactionHeader>, FileError> {
        for _ in 0..HEADER_REREADS {
            if let Ok(header) = self.header(offset) {
                return Ok(header);
            }
            self.measure()?;
            if self.size == offset {
                return Ok(None);
            }
        }
        self.header(offset)
    }

    /// Takes the file's current size, and discards the buffer.
    fn measure(&mut self) -> io::Result<()> {
        self.size = self.source.file.seek(SeekFrom::End(0))?;
        self.source.position = self.size;
        Ok(())
    }

    /// A crash can leave a file extended, but without the data.
    fn has_only_zeros_from(&mut self, offset: u64) -> io::Result<bool> {
        for at in (offset..self.size).step_by(FILE_BUFFER_BYTES) {
            let rest = usize::try_from(self.size - at).unwrap_or(usize::MAX);
            let bytes = self.source.bytes_at(at, rest.min(FILE_BUFFER_BYTES))?;
            if bytes.iter().any(|&byte| byte != 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads and checks a transaction header. `None` is an unfinished last transaction.
    fn header(&mut self, offset: u64) -> Result<Option<TransactionHeader>, FileError> {
        let room = self.size.saturating_sub(offset);
        if room < TransactionHeader::LEN {
            return Err(FileError::Truncated(offset));
        }
        let header = TransactionHeader::read(&mut self.source, offset)?;
        let size = header.length.saturating_add(WORD);
        if header.status == 0 && self.has_only_zeros_from(offset)? {
            Err(FileError::Truncated(offset))
        } else if !b" puc".contains(&header.status) {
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
        } else if self.source.word_at(offset + header.length)? != header.length {
            invalid(
                offset,
                "the lengths at the start and the end of the transaction differ",
            )
        } else if header.tid <= self.ids.stored && self.renumbered.is_none() {
            Err(FileError::OutOfOrder {
                offset,
                tid: header.tid,
                previous: self.ids.stored,
            })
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
        if header.tid != self.ids.stored || header.transaction != self.transaction {
            return invalid(
                offset,
                "the record does not belong to the transaction around it",
            );
        }
        if header.previous >= offset {
            return invalid(offset, "the record's previous revision does not precede it");
        }
        let (data, restored) = header.data(&mut self.source, offset)?;
        let data_txn = restored.map(|record| self.assigned_tid(record.tid, record.transaction));
        self.record += header.size();
        Ok(Some(Record {
            oid: header.oid,
            data,
            data_txn: data_txn.filter(|&tid| tid < self.ids.assigned),
        }))
    }
}
