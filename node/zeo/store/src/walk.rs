//! Reads a range of transactions in order. The index says where each one is, so a walk continues
//! correctly when a rewrite replaces a file.
//!
//! Frames are read one after another until one is damaged. Its length cannot be trusted, so the rest
//! of that transaction is read through the index, which also shows whether the frame was still live.

use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid};

use crate::command::Metadata;
use crate::error::{Result, StoreError};
use crate::frame::{Header, PREFIX_BYTES, Record, frame_len};
use crate::framed::Framed;
use crate::index::Extent;
use crate::limits::{INDEX_BATCH, READ_ATTEMPTS};
use crate::part::Part;
use crate::scanner::Scanner;
use crate::view::{RecordFile, Shared};

/// The description of a transaction whose header is unreadable.
const LOST_DESCRIPTION: &str = "The metadata of this transaction was lost.";

/// The transaction that a walk is in.
#[derive(Clone)]
struct Current {
    tid: Tid,
    extent: Extent,
    /// Reads the frames in order. `None` after a damaged frame.
    scanner: Option<Scanner>,
    /// The objects that the scanner has returned.
    scanned: Vec<Oid>,
    /// The remaining objects, if they are read through the index instead of the scanner.
    unread: Option<std::vec::IntoIter<Oid>>,
    /// Whether the file has records that a pack removed from the index.
    has_dead: bool,
}

#[derive(Clone)]
pub(crate) struct Walk {
    pub shared: Arc<Shared>,
    /// The transactions not yet visited.
    rest: RangeInclusive<Tid>,
    /// The first ones of `rest`.
    queue: BTreeMap<Tid, Extent>,
    /// How many transactions the next lookup queues. It grows, because many walks end early.
    lookup_size: usize,
    current: Option<Current>,
}

impl Walk {
    pub fn new(shared: &Arc<Shared>, range: RangeInclusive<Tid>) -> Self {
        Self {
            shared: Arc::clone(shared),
            rest: range,
            queue: BTreeMap::new(),
            lookup_size: 1,
            current: None,
        }
    }

    /// Moves to the next transaction.
    pub fn next_transaction(&mut self) -> Result<Option<(Framed<Header>, Extent)>> {
        let header = self.read_transaction();
        self.shared.checked(header)
    }

    /// The next record of the current transaction.
    pub fn next_record(&mut self) -> Result<Option<Framed<Record>>> {
        let Some(current) = &mut self.current else {
            return Ok(None);
        };
        if current.unread.is_none() {
            if let Some(mut scanner) = current.scanner.take() {
                let scanned = current.scan(&mut scanner, &self.shared);
                if !scanned.as_ref().is_err_and(StoreError::is_unreadable) {
                    current.scanner = Some(scanner);
                    return scanned;
                }
            }
            // This frame or the transaction's header is damaged, or a rewrite has cut the file off.
            current.use_index(&self.shared)?;
        }
        current.look_up(&self.shared)
    }

    /// Passes over the current transaction's remaining records without reading them.
    pub fn skip_records(&mut self) {
        if let Some(current) = &mut self.current {
            current.unread = Some(Vec::new().into_iter());
        }
    }

    /// Frees what was read ahead, and closes the file unless records remain to be scanned.
    pub fn release_buffer(&mut self) {
        (self.queue, self.lookup_size) = (BTreeMap::new(), 1);
        if let Some(current) = &mut self.current {
            current.scanner.take_if(|_| current.unread.is_some());
            current.scanner.iter_mut().for_each(Scanner::release_buffer);
        }
    }

    fn read_transaction(&mut self) -> Result<Option<(Framed<Header>, Extent)>> {
        for _ in 0..READ_ATTEMPTS {
            if self.queue.is_empty() {
                self.queue = self
                    .shared
                    .transactions(self.rest.clone(), self.lookup_size)?;
                self.lookup_size = INDEX_BATCH.min(4 * self.lookup_size);
            }
            let Some((tid, extent)) = self.queue.pop_first() else {
                self.current = None;
                return Ok(None);
            };
            if let Some(header) = self.enter(tid, extent)? {
                self.rest = tid.next()..=*self.rest.end();
                return Ok(Some((header, extent)));
            }
            self.queue.clear();
        }
        Err(StoreError::damaged("the index names a missing record file"))
    }

    /// Reads a transaction's header; `None` if a rewrite has moved it.
    fn enter(&mut self, tid: Tid, extent: Extent) -> Result<Option<Framed<Header>>> {
        let Some(file) = self.shared.file_with(extent.file, extent.offset) else {
            return Ok(None);
        };
        // The previous transaction's scanner may already have read this one ahead.
        let previous = self.current.take();
        let previous = previous.filter(|previous| previous.extent.file == extent.file);
        let mut scanner = previous.and_then(|previous| previous.scanner);
        let reused = scanner.take_if(|scanner| scanner.skip_to(&extent.range()));
        let mut scanner = reused.unwrap_or_else(|| {
            let ahead = self
                .queue
                .values()
                .take_while(|next| next.file == extent.file);
            let end = ahead.last().unwrap_or(&extent).range().end;
            Scanner::new(Arc::clone(&file.handle), extent.offset..end)
        });
        let decode = |frame: Bytes| match Header::decode(frame.clone())? {
            header if header.tid == tid => {
                Ok(Framed::new(header, frame, extent.file, extent.offset))
            }
            _ => Err(StoreError::damaged(
                "the index entry leads to another transaction",
            )),
        };
        let first = scanner
            .next_frame()
            .and_then(|frame| decode(frame.unwrap_or_default()));
        let scanner = first.is_ok().then_some(scanner);
        // The scanner reads ahead, and may have failed beyond the header.
        let header = match first.or_else(|_| decode(read_header(&file, extent)?)) {
            Err(_) if self.shared.file_with(extent.file, extent.offset).is_none() => {
                return Ok(None);
            }
            Err(error) if error.is_unreadable() => {
                self.shared.damage.files.lock().insert(extent.file);
                let metadata = Metadata {
                    description: LOST_DESCRIPTION.into(),
                    ..Metadata::default()
                };
                let damage = error.reading(Part::metadata(tid));
                let header = Header { tid, metadata };
                Framed::substitute(header, Header::encode, extent.file, extent.offset, damage)
            }
            header => header?,
        };
        self.current = Some(Current {
            tid,
            extent,
            scanner,
            scanned: Vec::new(),
            unread: None,
            has_dead: file.info.dead_bytes > 0,
        });
        Ok(Some(header))
    }
}

/// Reads a transaction's first frame, and nothing else.
fn read_header(file: &RecordFile, extent: Extent) -> Result<Bytes> {
    let len = frame_len(&file.read(extent.offset, PREFIX_BYTES)?);
    let len = len.filter(|len| *len as u64 <= extent.len);
    let len = len.ok_or_else(|| StoreError::damaged("a frame has a wrong tag or length"))?;
    file.read(extent.offset, len)
}

impl Current {
    /// Reads the next live record with `scanner`.
    fn scan(&mut self, scanner: &mut Scanner, shared: &Shared) -> Result<Option<Framed<Record>>> {
        while scanner.offset() < self.extent.range().end {
            if scanner.next_frame_len()? > Some(shared.options.record_bytes_max) {
                // Only the index can tell a damaged length from a large record, and whether that is live.
                return Err(StoreError::damaged("a frame is too long to be verified"));
            }
            let offset = scanner.offset();
            let frame = scanner.next_frame()?.unwrap_or_default();
            let value = Record::decode(frame.clone(), self.tid)?;
            let key = (value.oid, value.tid);
            if !self.has_dead || shared.first_revision(key..=key)?.is_some() {
                self.scanned.push(value.oid);
                return Ok(Some(Framed::new(value, frame, self.extent.file, offset)));
            }
        }
        Ok(None)
    }

    /// Lists the transaction's remaining objects from the index.
    fn use_index(&mut self, shared: &Shared) -> Result<()> {
        shared.damage.files.lock().insert(self.extent.file);
        let scanned: HashSet<_> = self.scanned.iter().collect();
        let mut unread = shared.objects_of(self.tid)?;
        unread.retain(|oid| !scanned.contains(oid));
        self.unread = Some(unread.into_iter());
        Ok(())
    }

    /// Reads the next record through the index. An unreadable one is replaced by a substitute.
    fn look_up(&mut self, shared: &Shared) -> Result<Option<Framed<Record>>> {
        let tid = self.tid;
        for oid in self.unread.iter_mut().flatten() {
            let Some((_, revision)) = shared.first_revision((oid, tid)..=(oid, tid))? else {
                continue;
            };
            match shared.read_record(oid, revision) {
                Ok(None) => {}
                Err(damage @ StoreError::Unreadable { .. }) => {
                    let data = (!revision.deleted).then(Bytes::new);
                    let record = Record {
                        oid,
                        tid,
                        data,
                        data_txn: None,
                        blob: None,
                    };
                    return Ok(Some(Framed::substitute(
                        record,
                        Record::encode,
                        revision.file,
                        revision.offset,
                        damage,
                    )));
                }
                read => return read,
            }
        }
        Ok(None)
    }
}
