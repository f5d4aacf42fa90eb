//! A size-bounded cache of the newest records. It serves previous values, reads of recently written
//! keys, slightly unsynced watchers, and the records of the current apply group, which are not in
//! the engine yet.

use std::collections::VecDeque;

use bytes::Bytes;

use super::index::Rev;

/// Memory charged for a record in addition to its bytes.
const RECORD_OVERHEAD_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct RecordCache {
    /// In ascending revision order.
    records: VecDeque<(Rev, Bytes)>,
    bytes: usize,
}

impl RecordCache {
    pub fn push(&mut self, rev: Rev, record: Bytes) {
        self.bytes += record.len() + RECORD_OVERHEAD_BYTES;
        self.records.push_back((rev, record));
    }

    pub fn get(&self, rev: Rev) -> Option<Bytes> {
        // Most lookups are for older records, which need no search.
        self.records.front().filter(|(oldest, _)| *oldest <= rev)?;
        let at = self
            .records
            .binary_search_by_key(&rev, |(rev, _)| *rev)
            .ok()?;
        Some(self.records[at].1.clone())
    }

    /// Evicts the oldest records over the limit. Call it only when the engine has all of them.
    pub fn trim(&mut self, limit_bytes: usize) {
        while self.bytes > limit_bytes {
            let Some((_, record)) = self.records.pop_front() else {
                break;
            };
            self.bytes -= record.len() + RECORD_OVERHEAD_BYTES;
        }
    }
}
