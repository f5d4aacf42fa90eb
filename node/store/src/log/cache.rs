//! A size-bounded cache of the newest entries, so that a follower that keeps up causes no disk
//! reads on the primary.

use std::collections::VecDeque;

use standby_core::{Entry, Index};

use crate::limits::CACHE_ENTRY_OVERHEAD_BYTES;

/// Consecutive entries up to the end of the log.
#[derive(Debug)]
pub(super) struct Cache {
    entries: VecDeque<Entry>,
    bytes: usize,
    capacity_bytes: usize,
}

fn cost(entry: &Entry) -> usize {
    entry.payload.len() + CACHE_ENTRY_OVERHEAD_BYTES
}

impl Cache {
    pub fn new(capacity_bytes: usize) -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            capacity_bytes,
        }
    }

    /// Appends the next entry, evicting the oldest ones if needed.
    pub fn push(&mut self, entry: &Entry) {
        self.bytes += cost(entry);
        self.entries.push_back(entry.clone());
        while self.bytes > self.capacity_bytes {
            let Some(old) = self.entries.pop_front() else {
                break;
            };
            self.bytes -= cost(&old);
        }
    }

    /// Drops all entries after `last`.
    pub fn truncate_after(&mut self, last: Index) {
        while let Some(entry) = self
            .entries
            .pop_back_if(|entry| entry.position.index > last)
        {
            self.bytes -= cost(&entry);
        }
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }

    /// Returns entries starting at `from`: at least one, and otherwise up to `max_bytes` of
    /// payload. Returns `None` if `from` is not cached.
    pub fn read(&self, from: Index, max_bytes: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.position.index;
        let skip = usize::try_from(from.0.checked_sub(first.0)?).ok()?;
        if skip >= self.entries.len() {
            return None;
        }
        let mut bytes = 0;
        let fitting = self.entries.range(skip..).take_while(|entry| {
            bytes += entry.payload.len();
            bytes <= max_bytes
        });
        // Counting first lets the result be allocated once.
        let end = skip + fitting.count().max(1);
        Some(self.entries.range(skip..end).cloned().collect())
    }
}
