//! Reads a range of transactions in order. The index says where each one is, so a walk continues
//! correctly when a rewrite replaces a file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::Tid;

use crate::error::{Result, StoreError};
use crate::frame::{Header, Record};
use crate::index::Extent;
use crate::limits::{INDEX_BATCH, READ_ATTEMPTS};
use crate::scanner::Scanner;
use crate::view::Shared;

/// A decoded frame, its stored bytes and their location.
pub(crate) struct Framed<T> {
    pub value: T,
    pub frame: Bytes,
    pub file: u32,
    pub offset: u64,
}

/// The transaction that a walk is in.
#[derive(Clone)]
struct Current {
    tid: Tid,
    extent: Extent,
    scanner: Scanner,
    /// Whether the file has records that a pack removed from the index.
    has_dead: bool,
}

#[derive(Clone)]
pub(crate) struct Walk {
    shared: Arc<Shared>,
    /// The transactions not yet visited.
    rest: RangeInclusive<Tid>,
    /// The first ones of `rest`.
    queue: BTreeMap<Tid, Extent>,
    current: Option<Current>,
}

impl Walk {
    pub fn new(shared: &Arc<Shared>, range: RangeInclusive<Tid>) -> Self {
        Self {
            shared: Arc::clone(shared),
            rest: range,
            queue: BTreeMap::new(),
            current: None,
        }
    }

    /// Moves to the next transaction.
    pub fn next_transaction(&mut self) -> Result<Option<(Framed<Header>, Extent)>> {
        let header = self.read_transaction();
        self.shared.options.checked(header)
    }

    /// The next record of the current transaction.
    pub fn next_record(&mut self) -> Result<Option<Framed<Record>>> {
        let record = self.read_record();
        self.shared.options.checked(record)
    }

    /// Passes over the current transaction's remaining records without reading them.
    pub fn skip_records(&mut self) {
        if let Some(current) = &mut self.current {
            current.extent.len = 0;
        }
    }

    fn read_transaction(&mut self) -> Result<Option<(Framed<Header>, Extent)>> {
        for _ in 0..READ_ATTEMPTS {
            if self.queue.is_empty() {
                self.queue = self.shared.transactions(self.rest.clone(), INDEX_BATCH)?;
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

    /// Reads a transaction's header; `None` if its file was replaced.
    fn enter(&mut self, tid: Tid, extent: Extent) -> Result<Option<Framed<Header>>> {
        let Some(file) = self.shared.file(extent.file) else {
            return Ok(None);
        };
        let reused = self.current.take().and_then(|mut it| {
            let covers = it.extent.file == extent.file && it.scanner.skip_to(&extent.range());
            covers.then_some(it.scanner)
        });
        let mut scanner = reused.unwrap_or_else(|| {
            let ahead = self.queue.values().take_while(|it| it.file == extent.file);
            let end = ahead.last().unwrap_or(&extent).range().end;
            Scanner::new(file.handle, extent.offset..end)
        });
        let frame = scanner.next_frame()?.unwrap_or_default();
        let value = Header::decode(frame.clone())?;
        if value.tid != tid {
            return Err(StoreError::damaged(format!(
                "the index entry of transaction {tid} points to {}",
                value.tid
            )));
        }
        self.current = Some(Current {
            tid,
            extent,
            scanner,
            has_dead: file.info.dead_bytes > 0,
        });
        Ok(Some(Framed {
            value,
            frame,
            file: extent.file,
            offset: extent.offset,
        }))
    }

    fn read_record(&mut self) -> Result<Option<Framed<Record>>> {
        let Some(current) = &mut self.current else {
            return Ok(None);
        };
        while current.scanner.offset() < current.extent.range().end {
            let (file, offset) = (current.extent.file, current.scanner.offset());
            let frame = current.scanner.next_frame()?.unwrap_or_default();
            let value = Record::decode(frame.clone(), current.tid)?;
            let key = (value.oid, value.tid);
            if !current.has_dead || self.shared.first_revision(key..=key)?.is_some() {
                return Ok(Some(Framed {
                    value,
                    frame,
                    file,
                    offset,
                }));
            }
        }
        Ok(None)
    }
}
