//! Collects the feed's entries into the next log object, and dates it.

use standby_core::{Entry, Epoch, Index, Position};

use crate::clock::is_future;
use crate::format::names::LogId;
use crate::format::payload;
use crate::format::record::Tip;
use crate::limits::OBJECT_BYTES;
use crate::stamp::Stamp;

/// A position in one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The history.
    pub history: Epoch,
    /// The position.
    pub position: Position,
}

/// Why a batch takes no more entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Break {
    /// The next entry begins this history, which has a directory of its own (B3).
    NewHistory(Epoch),
    /// The entry at this position does not follow the batch's last one.
    OutOfOrder(Position),
}

/// The entries that are received but not archived.
#[derive(Debug)]
pub struct Batch {
    start: Cursor,
    last: Position,
    payload: Vec<u8>,
    /// The stamp of the log at `start`.
    follows: Stamp,
    /// The one at `last`.
    stamp: Stamp,
    /// The time of the last heartbeat whose entries have arrived.
    heartbeat_ms: u64,
    /// The time of the last clock entry that is not in the archiver's future (B7).
    clock_ms: u64,
    /// The oldest heartbeat whose entries have not all arrived.
    awaited: Option<Tip>,
}

impl Batch {
    /// An empty batch whose entries will follow `start`.
    pub fn new(start: Cursor) -> Self {
        Self::following(start, None)
    }

    /// Like [`Batch::new`], with the stamp of the log at `start` if that is known.
    pub fn following(start: Cursor, stamp: Option<Stamp>) -> Self {
        let stamp = stamp.unwrap_or(Stamp::new(start.position));
        Self {
            follows: stamp,
            stamp,
            start,
            last: start.position,
            payload: Vec::new(),
            heartbeat_ms: 0,
            clock_ms: 0,
            awaited: None,
        }
    }

    /// What precedes the batch.
    pub fn start(&self) -> Cursor {
        self.start
    }

    /// The last clock entry before the batch.
    pub fn follows(&self) -> Option<Stamp> {
        self.follows.dated()
    }

    /// Whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.payload.is_empty()
    }

    /// The last position received.
    pub fn last(&self) -> Position {
        self.last
    }

    /// Whether it must be archived before it takes more.
    pub fn is_full(&self) -> bool {
        self.payload.len() >= OBJECT_BYTES
    }

    /// Adds committed entries, up to a break.
    pub fn push(&mut self, entries: &[Entry], now_ms: u64) -> Result<(), Break> {
        for entry in entries {
            let position = entry.position;
            if position.index != self.last.index.next() || position.epoch < self.last.epoch {
                return Err(Break::OutOfOrder(position));
            }
            // Every later epoch repeats the record of the forced promotion.
            if let Some(new) = entry
                .new_history()
                .filter(|new| new.epoch > self.start.history)
            {
                return Err(Break::NewHistory(new.epoch));
            }
            if self.payload.is_empty() {
                payload::begin_log(&mut self.payload, self.last);
            }
            payload::put_entry(&mut self.payload, entry);
            self.last = (self.stamp).advance(self.last, std::slice::from_ref(entry), position);
            let unix_ms = entry.unix_ms().filter(|ms| !is_future(*ms, now_ms));
            self.clock_ms = unix_ms.unwrap_or(self.clock_ms);
        }
        self.settle();
        Ok(())
    }

    /// Records that nothing after `commit` was committed at `unix_ms`.
    pub fn heartbeat(&mut self, commit: Index, unix_ms: u64, now_ms: u64) {
        if is_future(self.clock_ms, now_ms) {
            self.clock_ms = 0;
        }
        if self.awaited.is_none() {
            self.awaited = Some(Tip {
                index: commit,
                unix_ms,
            });
        }
        self.settle();
    }

    fn settle(&mut self) {
        if let Some(tip) = self.awaited.take_if(|tip| tip.index <= self.last.index) {
            self.heartbeat_ms = tip.unix_ms;
        }
    }

    /// Everything that was committed at this time is received; 0 if that is unknown.
    pub fn until_ms(&self) -> u64 {
        self.heartbeat_ms.max(self.clock_ms)
    }

    /// Until when the archive is complete, while the batch is empty.
    pub fn tip(&self) -> Option<Tip> {
        (self.is_empty() && self.heartbeat_ms > 0).then_some(Tip {
            index: self.last.index,
            unix_ms: self.until_ms(),
        })
    }

    /// Takes the entries as a log object. The batch continues after them.
    pub fn take(&mut self) -> Option<(LogId, Vec<u8>)> {
        let id = LogId {
            first: self.start.position.index.next(),
            last: self.last,
            until_ms: self.until_ms(),
        };
        (self.start.position, self.follows) = (self.last, self.stamp);
        (!self.is_empty()).then(|| (id, std::mem::take(&mut self.payload)))
    }
}

#[cfg(test)]
mod tests;
