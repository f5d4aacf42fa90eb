//! The newest log entries, kept in memory so that they can be sent to followers while the local
//! disk is still writing them. Every entry here also goes to the log.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::RwLock;
use standby_core::{Entry, Epoch, Index, Position};
use standby_store::log::{ClockEntry, LogError, LogReader};

use super::log_thread_bytes;
use crate::limits::TAIL_BYTES;
use crate::peers::wire::encode_frames;

/// Entries in flight to the disk, and the most recent ones before them.
#[derive(Debug)]
pub struct Tail {
    log: LogReader,
    max_bytes: u64,
    entries: RwLock<(VecDeque<Entry>, u64)>,
}

/// Encoded entries for a follower.
#[derive(Debug)]
pub struct TailFrames {
    /// The frames.
    pub bytes: Bytes,
    /// The position of the last entry.
    pub last: Position,
}

impl Tail {
    /// An empty tail for `log`, within its share of the memory `limit`.
    #[must_use]
    pub fn new(log: LogReader, limit: Option<u64>) -> Self {
        Self {
            log,
            max_bytes: super::memory::buffer_bytes(limit, TAIL_BYTES),
            entries: RwLock::default(),
        }
    }

    /// Adds entries that are being appended to the log. Evicts old entries, but only once the log
    /// has them.
    pub fn push(&self, new: &[Entry]) {
        let in_log = self.log.last().index;
        let mut held = self.entries.write();
        let (entries, bytes) = &mut *held;
        *bytes += log_thread_bytes(new);
        entries.extend(new.iter().cloned());
        while *bytes > self.max_bytes
            && let Some(oldest) = entries.pop_front_if(|entry| entry.position.index <= in_log)
        {
            *bytes -= log_thread_bytes(std::slice::from_ref(&oldest));
        }
    }

    /// Removes all entries after `index`.
    pub fn truncate_after(&self, index: Index) {
        let mut held = self.entries.write();
        let (entries, bytes) = &mut *held;
        while let Some(removed) = entries.pop_back_if(|entry| entry.position.index > index) {
            *bytes -= log_thread_bytes(std::slice::from_ref(&removed));
        }
    }

    /// Removes all entries, after the log was reset.
    pub fn clear(&self) {
        *self.entries.write() = (VecDeque::new(), 0);
    }

    /// Encodes about `max_bytes` of the entries after `after`, up to `through`, excluding epochs
    /// above `epoch`. Returns `None` if `after` is no longer in the log: this node lost its role
    /// and its log was truncated, and the replacement entries must not be sent as successors of
    /// `after`.
    ///
    /// Entries that are no longer in memory are read from disk on a blocking thread.
    ///
    /// # Panics
    /// If reading the log panics.
    pub async fn frames(
        &self,
        after: Position,
        epoch: Epoch,
        through: Index,
        max_bytes: usize,
    ) -> Result<Option<TailFrames>, LogError> {
        let from = after.index.next();
        let mut entries = if let Some(entries) = self.held(from, through, max_bytes) {
            entries
        } else {
            let log = self.log.clone();
            let reading = tokio::task::spawn_blocking(move || log.read(from, max_bytes));
            reading.await.expect("reading the log does not panic")?
        };
        // Check after reading: this detects a truncation before the read, and a later one is
        // harmless.
        match self.position_of(after.index) {
            Some(found) if found == after => {}
            None if after.index < self.log.base().index => {
                return Err(LogError::Released {
                    requested: from,
                    first: self.log.base().index.next(),
                });
            }
            _ => return Ok(None),
        }
        entries.retain(|entry| entry.position.index <= through && entry.position.epoch <= epoch);
        let Some(last) = entries.last().map(|entry| entry.position) else {
            return Ok(None);
        };
        let bytes = encode_frames(&entries);
        Ok(Some(TailFrames { bytes, last }))
    }

    /// The approximate size of the log after `index`.
    #[must_use]
    pub fn bytes_after(&self, index: Index) -> u64 {
        self.log.bytes_after(index)
    }

    /// The log's base, and the last clock entry up to it if that is known.
    #[must_use]
    pub fn base_with_clock(&self) -> (Position, Option<ClockEntry>) {
        self.log.base_with_clock()
    }

    fn position_of(&self, index: Index) -> Option<Position> {
        let held = self.entries.read();
        let at = held.0.front().and_then(|first| {
            let at = index.0.checked_sub(first.position.index.0)?;
            usize::try_from(at).ok()
        });
        match at {
            Some(at) => held.0.get(at).map(|entry| entry.position),
            None => self.log.position_of(index),
        }
    }

    fn held(&self, from: Index, through: Index, max_bytes: usize) -> Option<Vec<Entry>> {
        let held = self.entries.read();
        let first = held.0.front()?.position.index;
        let skip = usize::try_from(from.0.checked_sub(first.0)?).ok()?;
        if skip >= held.0.len() {
            return None;
        }
        let mut budget = max_bytes;
        let wanted = held.0.range(skip..).take_while(|entry| {
            let fits = budget > 0 && entry.position.index <= through;
            budget = budget.saturating_sub(entry.payload.len());
            fits
        });
        Some(wanted.cloned().collect())
    }
}

#[cfg(test)]
mod tests;
