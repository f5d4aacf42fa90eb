//! Appends transactions to the newest record file, and collects their index entries.

use std::sync::Arc;

use standby_zeo_protocol::{Oid, Tid};

use super::Unsynced;
use crate::error::{Result, StoreError};
use crate::files::{File, FileName};
use crate::frame::{FILE_HEADER, Header, Record};
use crate::index::{Extent, FileInfo, Revision};
use crate::limits::IO_BYTES;
use crate::meta::{OpenTransaction, RecordDigest};
use crate::view::{RecordFile, Shared};

/// What was appended since the last flush.
#[derive(Default)]
pub(crate) struct Appended {
    pub files: Vec<(u32, RecordFile)>,
    pub transactions: Vec<(Tid, Extent)>,
    pub revisions: Vec<(Oid, Revision)>,
}

pub(crate) struct Appender {
    shared: Arc<Shared>,
    /// The newest file. Its length includes the buffer.
    active: Option<(u32, RecordFile)>,
    buffer: Vec<u8>,
    /// The bytes written to files since the last flush.
    written: u64,
    active_changed: bool,
    appended: Appended,
    next_file: u32,
    pub open: Option<OpenTransaction>,
}

impl Appender {
    pub fn new(shared: &Arc<Shared>) -> Self {
        let mut appender = Self {
            shared: Arc::clone(shared),
            active: None,
            buffer: Vec::new(),
            written: 0,
            active_changed: false,
            appended: Appended::default(),
            next_file: 0,
            open: None,
        };
        appender.resume(None);
        appender
    }

    /// Continues at the end of the newest file, inside `open`. Nothing may be unflushed.
    pub fn resume(&mut self, open: Option<OpenTransaction>) {
        let view = self.shared.view.read();
        let newest = view.files().iter().max_by_key(|(_, file)| file.info.first);
        self.active = newest.map(|(id, file)| (*id, file.clone()));
        let after_last = view.files().keys().next_back().map_or(0, |id| id + 1);
        self.next_file = self.next_file.max(after_last);
        self.open = open;
    }

    /// Continues in a copy of the file `id`.
    pub fn replace_handle(&mut self, id: u32, copy: &Arc<dyn File>) {
        let files = self.active.iter_mut().chain(&mut self.appended.files);
        for (_, file) in files.filter(|(file_id, _)| *file_id == id) {
            file.handle = Arc::clone(copy);
        }
    }

    /// Closes the newest file if it is among `removed`. An open file keeps its disk space, and on a
    /// full disk no commit would come to replace it.
    pub fn release(&mut self, removed: &[u32]) {
        self.active.take_if(|(id, _)| removed.contains(id));
    }

    pub fn allocate_file(&mut self) -> u32 {
        self.next_file += 1;
        self.next_file - 1
    }

    /// Starts a transaction. Files that begin at or before `packed` belong to the compaction.
    /// If `frame` is given, it is stored instead of the header's encoding.
    pub fn begin(&mut self, header: &Header, frame: Option<&[u8]>, packed: Tid) -> Result<()> {
        let has_room = self.active.as_ref().is_some_and(|(_, file)| {
            file.info.first > packed && file.info.len < self.shared.options.file_bytes
        });
        if !has_room {
            self.start_file(header.tid)?;
        }
        let (_, offset, _) = self.append(header.tid, |out| match frame {
            Some(frame) => out.extend_from_slice(frame),
            None => header.encode(out),
        })?;
        self.open = Some(OpenTransaction {
            tid: header.tid,
            offset,
            records: RecordDigest::default(),
        });
        Ok(())
    }

    /// Appends a record to the open transaction. `frame` is its encoding, if that is at hand.
    pub fn push(&mut self, record: &Record, frame: Option<&[u8]>) -> Result<()> {
        let open = self.open.as_mut().ok_or_else(no_transaction)?;
        open.records.add(record.oid);
        let (file, offset, len) = self.append(record.tid, |out| match frame {
            Some(frame) => out.extend_from_slice(frame),
            None => record.encode(out),
        })?;
        let revision = Revision::of(record, file, offset, len);
        self.appended.revisions.push((record.oid, revision));
        Ok(())
    }

    /// Ends the open transaction, if there is one, and returns its tid.
    pub fn finish(&mut self) -> Option<Tid> {
        let (open, (id, file)) = (self.open.take()?, self.active.as_ref()?);
        let extent = Extent {
            file: *id,
            offset: open.offset,
            len: file.info.len - open.offset,
            records: open.records.count,
        };
        self.appended.transactions.push((open.tid, extent));
        Some(open.tid)
    }

    pub fn flush(&mut self, unsynced: &mut Unsynced) -> Result<Appended> {
        self.flush_active()?;
        let appended = std::mem::take(&mut self.appended);
        let ids = appended.files.iter().map(|(id, _)| FileName::Records(*id));
        unsynced.files.extend(ids);
        unsynced.bytes += std::mem::take(&mut self.written);
        unsynced.records += appended.revisions.len() + appended.transactions.len();
        Ok(appended)
    }

    fn start_file(&mut self, first: Tid) -> Result<()> {
        self.flush_active()?;
        let id = self.allocate_file();
        let handle = self.shared.files.create(FileName::Records(id))?;
        let info = FileInfo {
            first,
            last: first,
            len: 0,
            dead_bytes: 0,
        };
        self.active = Some((id, RecordFile { handle, info }));
        self.append(first, |out| out.extend_from_slice(FILE_HEADER))
            .map(drop)
    }

    /// Returns the file, the offset and the length of what `encode` added.
    fn append(&mut self, tid: Tid, encode: impl FnOnce(&mut Vec<u8>)) -> Result<(u32, u64, usize)> {
        let (id, file) = self.active.as_mut().ok_or_else(no_transaction)?;
        let before = self.buffer.len();
        encode(&mut self.buffer);
        let place = (*id, file.info.len, self.buffer.len() - before);
        file.info.len += place.2 as u64;
        file.info.last = tid;
        self.active_changed = true;
        if self.buffer.len() >= IO_BYTES {
            self.write_buffer()?;
        }
        Ok(place)
    }

    fn write_buffer(&mut self) -> Result<()> {
        if let Some((_, file)) = &self.active {
            let len = self.buffer.len() as u64;
            file.handle.write_at(&self.buffer, file.info.len - len)?;
            self.written += len;
            self.buffer.clear();
            self.buffer.shrink_to(4 * IO_BYTES);
        }
        Ok(())
    }

    fn flush_active(&mut self) -> Result<()> {
        if std::mem::take(&mut self.active_changed) {
            self.write_buffer()?;
            self.appended.files.extend(self.active.clone());
        }
        Ok(())
    }
}

fn no_transaction() -> StoreError {
    StoreError::damaged("a record is outside any transaction")
}
