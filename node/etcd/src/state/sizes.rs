//! The size of each retained record, for an engine that knows only the size of its files.
//!
//! A compaction deletes records by revision, without reading them. Their sizes are therefore kept
//! here, delta-encoded in chunks, at about four bytes each.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use prost::encoding::{decode_varint, encode_varint};

use super::index::Rev;
use crate::limits::{QUOTA_RECORD_BYTES, SIZES_PER_CHUNK};

#[derive(Clone, Copy, Debug)]
struct Record {
    rev: Rev,
    /// What the record counts toward the quota.
    bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Sizes {
    /// The encoded chunks, by the revision of their first record.
    chunks: BTreeMap<Rev, Box<[u8]>>,
    /// The records after the last chunk, which do not fill one yet.
    newest: Vec<Record>,
    bytes: u64,
}

impl Sizes {
    /// The size of all records.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a record above all others.
    pub fn push(&mut self, rev: Rev, record_bytes: usize) {
        let bytes = record_bytes as u64 + QUOTA_RECORD_BYTES;
        self.bytes += bytes;
        self.newest.push(Record { rev, bytes });
        if self.newest.len() == SIZES_PER_CHUNK {
            self.chunks.insert(self.newest[0].rev, encode(&self.newest));
            self.newest.clear();
        }
    }

    /// The size of the record of `rev`, or 0 if there is none.
    pub fn of(&self, rev: Rev) -> u64 {
        let mut records = Vec::with_capacity(SIZES_PER_CHUNK);
        if self.newest.first().is_some_and(|first| first.rev <= rev) {
            records.extend(&self.newest);
        } else if let Some((&first, chunk)) = self.chunks.range(..=rev).next_back() {
            decode(first, chunk, &mut records);
        }
        take(&mut records, rev)
    }

    pub fn remove(&mut self, rev: Rev) {
        if self.newest.first().is_some_and(|first| first.rev <= rev) {
            self.bytes -= take(&mut self.newest, rev);
            return;
        }
        let Some((&first, chunk)) = self.chunks.range(..=rev).next_back() else {
            return;
        };
        let mut records = Vec::with_capacity(2 * SIZES_PER_CHUNK);
        decode(first, chunk, &mut records);
        self.chunks.remove(&first);
        self.bytes -= take(&mut records, rev);
        // A small chunk is merged with the next, because its overhead would exceed its records.
        if records.len() < SIZES_PER_CHUNK / 2
            && let Some((&next, chunk)) = self.chunks.range((Excluded(first), Unbounded)).next()
        {
            decode(next, chunk, &mut records);
            self.chunks.remove(&next);
        }
        // A merged chunk may be too large, and is then split evenly.
        let parts = records.len().div_ceil(SIZES_PER_CHUNK).max(1);
        for part in records.chunks(records.len().div_ceil(parts).max(1)) {
            self.chunks.insert(part[0].rev, encode(part));
        }
    }
}

/// Removes the record of `rev`, and returns its size.
fn take(records: &mut Vec<Record>, rev: Rev) -> u64 {
    let found = records.binary_search_by_key(&rev, |record| record.rev);
    found.map_or(0, |at| records.remove(at).bytes)
}

fn encode(records: &[Record]) -> Box<[u8]> {
    let mut chunk = Vec::new();
    let mut main = records[0].rev.main;
    for Record { rev, bytes } in records {
        for number in [rev.main.abs_diff(main), rev.sub.into(), *bytes] {
            encode_varint(number, &mut chunk);
        }
        main = rev.main;
    }
    chunk.into()
}

fn decode(first: Rev, mut chunk: &[u8], records: &mut Vec<Record>) {
    let mut main = first.main;
    while !chunk.is_empty() {
        let [step, sub, bytes] = [(); 3].map(|()| decode_varint(&mut chunk).expect("encoded here"));
        main = main.wrapping_add_unsigned(step);
        let sub = u32::try_from(sub).expect("encoded here");
        let rev = Rev { main, sub };
        records.push(Record { rev, bytes });
    }
}

#[cfg(test)]
mod tests;
