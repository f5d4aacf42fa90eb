//! Fetches the records of a range. Keys that were written in key order, as by a bulk load, have
//! neighboring records, and one scan reads those several times faster than a lookup for each.

use std::ops::Bound;

use bytes::Bytes;
use standby_store::engine::{Engine, PairIter};

use super::core::decode;
use super::index::Rev;
use super::records;
use crate::error::EtcdError;
use crate::limits::{READ_AHEAD_AFTER_RECORDS, READ_AHEAD_GAP_RECORDS};
use crate::pb::mvccpb::KeyValue;

pub(super) struct ReadAhead<'a> {
    engine: &'a dyn Engine,
    last: Option<Rev>,
    /// The number of fetches in a row that were each near the one before.
    streak: u32,
    /// The records after `last`.
    scan: Option<PairIter<'a>>,
}

/// Whether there are probably few records between the two.
fn is_near(last: Rev, next: Rev) -> bool {
    let first_sub = if last.main == next.main { last.sub } else { 0 };
    last < next
        && next.main - last.main <= READ_AHEAD_GAP_RECORDS.into()
        && next.sub - first_sub <= READ_AHEAD_GAP_RECORDS.into()
}

impl<'a> ReadAhead<'a> {
    pub const fn new(engine: &'a dyn Engine) -> Self {
        Self {
            engine,
            last: None,
            streak: 0,
            scan: None,
        }
    }

    /// Reads and decodes the record of `rev`. Returns `None` if a compaction deleted it.
    pub fn fetch(&mut self, rev: Rev) -> Result<Option<KeyValue>, EtcdError> {
        let record = self.fetch_encoded(rev)?;
        record.map(|record| decode(rev, record)).transpose()
    }

    /// Like [`ReadAhead::fetch`], without decoding.
    pub fn fetch_encoded(&mut self, rev: Rev) -> Result<Option<Bytes>, EtcdError> {
        let is_near = (self.last.replace(rev)).is_some_and(|last| is_near(last, rev));
        self.streak = if is_near { self.streak + 1 } else { 0 };
        if self.streak >= READ_AHEAD_AFTER_RECORDS {
            if let Some(record) = self.scan_to(rev)? {
                return Ok(Some(record));
            }
            self.streak = 0;
        }
        self.scan = None;
        Ok(self.engine.get(&records::lookup_key(rev))?)
    }

    /// Returns `None` if the record is not among the next few.
    fn scan_to(&mut self, rev: Rev) -> Result<Option<Bytes>, EtcdError> {
        let scan = self.scan.get_or_insert_with(|| {
            let from = records::record_key(rev);
            let to = [records::RECORD + 1];
            (self.engine).range(Bound::Included(&from), Bound::Excluded(&to))
        });
        for pair in scan.take(READ_AHEAD_GAP_RECORDS.into()) {
            let (key, record) = pair?;
            if records::record_rev(&key) == Some(rev) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
