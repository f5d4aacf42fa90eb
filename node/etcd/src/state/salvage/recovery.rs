//! Recovers lost records from log entries that the state had already applied.
//!
//! An entry does not say which revision it got, so the log is first aligned with the records. The
//! *anchor* is a put after the gap that is unique among both, or else the state's own position. The
//! replay starts at an entry that matches the last put before the gap, and must end at the anchor.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use prost::Message as _;
use standby_core::{Entry, EntryKind, Index, Position};

use super::replay::{Records, Stretch, Write, digest};
use crate::command;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::mvccpb::KeyValue;
use crate::state::index::{KeyRange, Rev};
use crate::state::records::is_tombstone;
use crate::state::write::Head;

/// The number of puts after a gap among which an anchor is sought.
const ANCHOR_CANDIDATES: usize = 1_024;
/// The most writes that are replayed for one gap. They are all in memory.
const WRITES_MAX: usize = 100_000;
/// The number of matching entries from which a replay is tried.
const STARTS_MAX: usize = 16;

/// Passes each entry that the log retains to a function.
pub type ReadLog<'a> = &'a dyn Fn(&mut dyn FnMut(Entry)) -> io::Result<()>;
/// Passes each readable record to a function, in order.
pub(super) type ReadRecords<'a> =
    &'a dyn Fn(&mut dyn FnMut(Rev, Bytes) -> io::Result<()>) -> io::Result<()>;

/// What the log has of a gap.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    pub records: Records,
    /// Whether `records` are exactly the lost ones.
    pub is_exact: bool,
    /// The keys that were written in or near the gap, and are not recovered.
    pub doubtful: BTreeSet<Bytes>,
}

/// A key and the digest of a value.
type Put = (Bytes, Bytes);

/// The points on both sides of a gap at which the log can be aligned.
struct Alignment {
    start: Put,
    start_revision: i64,
    anchor: Index,
    anchor_revision: i64,
}

/// A damaged state and its log.
pub(super) struct Sources<'a> {
    pub records: ReadRecords<'a>,
    pub log: ReadLog<'a>,
    pub applied: Position,
    pub head: Head,
}

impl Sources<'_> {
    pub fn recover(&self, gap: &RangeInclusive<Rev>) -> io::Result<Recovered> {
        let Some(alignment) = self.align(gap)? else {
            return Ok(Recovered::default());
        };
        let (indexes, writes) = self.writes_before(alignment.anchor)?;
        // Each revision needs an entry of its own.
        let revisions = alignment.start_revision..alignment.anchor_revision;
        let Some(latest_start) = writes.len().checked_sub(revisions.clone().count()) else {
            return Ok(Recovered::default());
        };
        let (key, value) = &alignment.start;
        let is_start = |at: &usize| {
            writes[*at]
                .puts()
                .any(|put| put.key == key && put.value == value)
        };
        let starts: Vec<_> = (0..=latest_start)
            .rev()
            .filter(is_start)
            .take(STARTS_MAX)
            .collect();
        let Some(&nearest) = starts.first() else {
            return Ok(Recovered::default());
        };
        let stretch = self.stretch(revisions)?;
        let replay = |at: &usize| Some((*at, stretch.replay(&writes[*at..])?));
        let Some((start, mut records)) = starts.iter().find_map(replay) else {
            let changes = writes[nearest..].iter().flat_map(Write::changes);
            let keys = changes.filter_map(|change| match change {
                Request::RequestPut(put) => Some(put.key.clone()),
                Request::RequestDeleteRange(delete) => Some(delete.key.clone()),
                _ => None,
            });
            return Ok(Recovered {
                doubtful: keys.collect(),
                ..Recovered::default()
            });
        };
        records.retain(|rev, _| gap.contains(rev));
        self.complete(records, indexes[start], stretch.is_compacted)
    }

    /// Passes each record up to the state's revision to `visit`, with a digest for its value.
    fn each_record(&self, mut visit: impl FnMut(Rev, KeyValue)) -> io::Result<()> {
        (self.records)(&mut |rev, record| {
            if rev.main <= self.head.revision {
                let mut kv = KeyValue::decode(record)?;
                kv.key = Bytes::copy_from_slice(&kv.key);
                if !is_tombstone(&kv) {
                    kv.value = digest(&kv.value);
                }
                visit(rev, kv);
            }
            Ok(())
        })
    }

    /// Passes each applied write to `visit`. Returns whether the log has the state's last entry.
    fn each_write(&self, mut visit: impl FnMut(Index, Write)) -> io::Result<bool> {
        let mut has_applied = false;
        (self.log)(&mut |entry| {
            has_applied |= entry.position == self.applied;
            if entry.kind == EntryKind::Data
                && entry.position.index <= self.applied.index
                && let Some(write) = command::decode(entry.payload).ok().and_then(Write::of)
            {
                visit(entry.position.index, write);
            }
        })?;
        Ok(has_applied)
    }

    fn align(&self, gap: &RangeInclusive<Rev>) -> io::Result<Option<Alignment>> {
        /// Where a put occurs.
        struct Candidate {
            revision: i64,
            index: Option<Index>,
            is_unique: bool,
        }
        let mut start = None;
        let mut candidates = HashMap::<Put, Candidate>::new();
        self.each_record(|rev, kv| {
            if is_tombstone(&kv) {
                return;
            }
            let put = (kv.key, kv.value);
            if rev <= *gap.start() {
                start = Some((put, rev.main));
            } else if let Some(repeated) = candidates.get_mut(&put) {
                repeated.is_unique = false;
            } else if rev.main > gap.end().main && candidates.len() < ANCHOR_CANDIDATES {
                let candidate = Candidate {
                    revision: rev.main,
                    index: None,
                    is_unique: true,
                };
                candidates.insert(put, candidate);
            }
        })?;
        let has_applied = self.each_write(|index, write| {
            for put in write.puts() {
                if let Some(found) = candidates.get_mut(&(put.key.clone(), digest(&put.value))) {
                    found.is_unique &= found.index.replace(index).is_none();
                }
            }
        })?;
        let unique = candidates.values().filter(|candidate| candidate.is_unique);
        let nearest = unique
            .filter_map(|candidate| Some((candidate.revision, candidate.index?)))
            .min();
        let (anchor_revision, anchor) =
            nearest.unwrap_or((self.head.revision + 1, self.applied.index.next()));
        Ok(start
            .filter(|_| has_applied)
            .map(|(start, start_revision)| Alignment {
                start,
                start_revision,
                anchor,
                anchor_revision,
            }))
    }

    fn writes_before(&self, anchor: Index) -> io::Result<(Vec<Index>, Vec<Write>)> {
        let mut writes = VecDeque::new();
        self.each_write(|index, write| {
            if index < anchor
                && let Some(write) = write.digested()
            {
                if writes.len() == WRITES_MAX {
                    writes.pop_front();
                }
                writes.push_back((index, write));
            }
        })?;
        Ok(writes.into_iter().unzip())
    }

    fn stretch(&self, revisions: Range<i64>) -> io::Result<Stretch> {
        let mut stretch = Stretch {
            is_compacted: revisions.start <= self.head.compacted,
            revisions,
            before: BTreeMap::new(),
            survivors: Records::new(),
        };
        self.each_record(|rev, kv| {
            if rev.main < stretch.revisions.start {
                stretch.before.insert(kv.key.clone(), (rev, kv));
            } else if rev.main < stretch.revisions.end {
                stretch.survivors.insert(rev, kv);
            }
        })?;
        Ok(stretch)
    }

    /// Gives `records` their values. A compaction also removes tombstones, so after one, a key that an
    /// entry from `start` on may have deleted is not brought back.
    fn complete(
        &self,
        records: Records,
        start: Index,
        is_compacted: bool,
    ) -> io::Result<Recovered> {
        let mut values: HashMap<_, _> = records
            .values()
            .map(|kv| (kv.value.clone(), None))
            .collect();
        let keys: BTreeSet<_> = records.values().map(|kv| kv.key.clone()).collect();
        let mut deleted = BTreeSet::new();
        let mut revoked = BTreeSet::new();
        self.each_write(|index, write| {
            for put in write.puts() {
                if let Some(value) = values.get_mut(&digest(&put.value)) {
                    *value = Some(Bytes::copy_from_slice(&put.value));
                }
            }
            if !is_compacted || index < start {
                return;
            }
            if let Write::RevokeLease(id) = write {
                revoked.insert(id);
            }
            for change in write.changes() {
                if let Request::RequestDeleteRange(delete) = change {
                    let bounds = KeyRange::new(&delete.key, &delete.range_end).bounds();
                    deleted.extend(keys.range::<[u8], _>(bounds).cloned());
                }
            }
        })?;
        let mut recovered = Recovered::default();
        for (rev, kv) in records {
            let value = if is_tombstone(&kv) {
                Some(Bytes::new())
            } else {
                values[&kv.value].clone()
            };
            match value.filter(|_| !deleted.contains(&kv.key) && !revoked.contains(&kv.lease)) {
                Some(value) => drop(recovered.records.insert(rev, KeyValue { value, ..kv })),
                None => _ = recovered.doubtful.insert(kv.key),
            }
        }
        recovered.is_exact = !is_compacted && recovered.doubtful.is_empty();
        Ok(recovered)
    }
}

#[cfg(test)]
mod tests;
