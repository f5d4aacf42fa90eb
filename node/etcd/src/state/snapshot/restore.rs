//! The receiving side of a snapshot. Each chunk replaces a range of the engine's resync contents.
//! The cursor is written together with the pairs that it describes, so it is right after a crash.

use std::ops::Bound;

use bytes::Bytes;
use prost::Message;
use standby_core::Position;
use standby_interface::MachineError;
use standby_store::engine::{Batch, Engine};

use super::held::{self, Digest};
use super::{FORMAT_PLAIN, FORMAT_RESUMABLE};
use crate::limits::SNAPSHOT_HELD_RECORDS_MAX;
use crate::pb::statepb::{SnapshotChunk, SnapshotCursor, SnapshotHeader};
use crate::state::index::Rev;
use crate::state::{records, storage, undecodable};

/// What was received of a snapshot, in this attempt and in earlier ones.
#[derive(Default)]
pub(in crate::state) struct Restore {
    /// Describes the received records; `None` if they cannot be resumed from.
    cursor: Option<SnapshotCursor>,
    /// The current attempt, from its first chunk on.
    attempt: Option<Attempt>,
}

struct Attempt {
    /// The last key of the chunks so far.
    last: Option<Bytes>,
    /// Whether pairs from earlier attempts exist.
    resumes: bool,
}

fn damaged(reason: impl Into<String>) -> MachineError {
    undecodable(Position::START, reason)
}

impl Restore {
    /// Finds what an earlier process received. Without a readable cursor, that is discarded.
    pub fn load(engine: &dyn Engine) -> Self {
        let only = Bound::Included(records::RESTORE_CURSOR);
        let stored = engine.resync_range(only, only).next().and_then(Result::ok);
        let cursor = stored.and_then(|(_, cursor)| SnapshotCursor::decode(cursor).ok());
        let mut restore = Self {
            cursor: cursor.filter(|cursor| cursor.format == FORMAT_RESUMABLE),
            attempt: None,
        };
        restore.suspend(engine);
        restore
    }

    /// The encoded cursor, which is never empty.
    pub fn cursor(&self) -> Bytes {
        let cursor = self.cursor.unwrap_or_else(SnapshotCursor::empty);
        cursor.encode_to_vec().into()
    }

    /// Ends the current attempt, and keeps what can be resumed from.
    pub fn suspend(&mut self, engine: &dyn Engine) {
        self.attempt = None;
        if self.cursor.is_none() {
            engine.abort_resync();
        }
    }

    /// Frees the received pairs once the state has passed their snapshot by applying the log.
    pub fn discard_if_passed(&mut self, engine: &dyn Engine, applied: Position) {
        let is_passed = |cursor: SnapshotCursor| cursor.index <= applied.index.0;
        if self.attempt.is_none() && self.cursor.is_some_and(is_passed) {
            self.discard(engine);
        }
    }

    fn discard(&mut self, engine: &dyn Engine) {
        *self = Self::default();
        engine.abort_resync();
    }

    /// Validates and writes the next chunk.
    pub fn take(&mut self, engine: &dyn Engine, chunk: Bytes) -> Result<(), MachineError> {
        let (chunk, held) = decode(chunk)?;
        let mut attempt = match self.attempt.take() {
            Some(attempt) => attempt,
            None => self.begin(engine, chunk.header)?,
        };
        let keys = chunk.pairs.iter().map(|pair| &pair.key);
        let held_ends = [held.first(), held.last()].into_iter().flatten();
        let held_ends: Vec<Bytes> = held_ends.copied().map(records::record_key).collect();
        let after = |key: &Bytes| attempt.last.as_ref().is_none_or(|last| last < key);
        if !keys.clone().is_sorted_by(|a, b| a < b) || !keys.clone().chain(&held_ends).all(after) {
            return Err(damaged("snapshot chunks are out of order"));
        }
        let sent_rev = keys.clone().rev().find_map(|key| records::record_rev(key));
        let last = keys.chain(&held_ends).max().cloned();
        if let Some(last) = last {
            if attempt.resumes || !held.is_empty() {
                let after = attempt.last.take();
                let to = Bound::Included(&last[..]);
                // What fails here would fail in every later attempt.
                let retained = self.retain(engine, after, to, &held, chunk.held_digest);
                retained.inspect_err(|_| self.discard(engine))?;
            }
            attempt.last = Some(last);
        }
        self.attempt = Some(attempt);
        if let (Some(cursor), Some(rev)) = (&mut self.cursor, sent_rev) {
            cursor.set_through(cursor.through().max(rev));
        }
        let mut batch = Batch::default();
        for pair in chunk.pairs {
            batch.put(pair.key, pair.value);
        }
        self.write(engine, batch)
    }

    /// Starts an attempt, given the header of its first chunk.
    fn begin(
        &mut self,
        engine: &dyn Engine,
        header: Option<SnapshotHeader>,
    ) -> Result<Attempt, MachineError> {
        let resumes = header.is_some_and(|header| header.resumes);
        let earlier = self.cursor.take().filter(|_| resumes);
        if earlier.is_none() {
            engine.begin_resync().map_err(storage)?;
        }
        self.cursor = header.map(|header| {
            let mut cursor = earlier.unwrap_or(SnapshotCursor {
                compacted: header.compacted,
                ..SnapshotCursor::empty()
            });
            // Records that this sender has compacted or has not applied yet get deleted.
            let newest = Rev::end_of(header.revision);
            cursor.set_through(cursor.through().min(newest));
            cursor.compacted = cursor.compacted.max(header.compacted);
            (cursor.history, cursor.index) = (header.history, header.index);
            cursor
        });
        Ok(Attempt {
            last: None,
            resumes: earlier.is_some(),
        })
    }

    /// Deletes the received pairs after `after` and up to `to`, except the `held` records, which
    /// must all exist and have the `expected` digest.
    fn retain(
        &self,
        engine: &dyn Engine,
        mut after: Option<Bytes>,
        to: Bound<&[u8]>,
        held: &[Rev],
        expected: u64,
    ) -> Result<(), MachineError> {
        let mut digest = Digest::default();
        loop {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let mut batch = Batch::default();
            let mut last = None;
            // Read in pages, because a compaction can leave any number of records to delete.
            for pair in engine
                .resync_range(from, to)
                .take(SNAPSHOT_HELD_RECORDS_MAX)
            {
                let (key, value) = pair.map_err(storage)?;
                if records::record_rev(&key).is_some_and(|rev| held.binary_search(&rev).is_ok()) {
                    digest.add(&key, &value);
                } else {
                    batch.remove(key.clone());
                }
                last = Some(key);
            }
            if last.is_none() {
                break;
            }
            self.write(engine, batch)?;
            after = last;
        }
        if held.is_empty() || digest.finish() == expected {
            return Ok(());
        }
        Err(damaged(
            "the records kept from an interrupted snapshot differ from the sender's and were \
             discarded; the next snapshot starts from the beginning",
        ))
    }

    fn write(&self, engine: &dyn Engine, mut batch: Batch) -> Result<(), MachineError> {
        if self.cursor.is_some() {
            batch.put(records::RESTORE_CURSOR, self.cursor());
        }
        engine.write_resync(batch).map_err(storage)
    }

    /// Durably replaces the old state with the restored one.
    pub fn finish(&mut self, engine: &dyn Engine, position: Position) -> Result<(), MachineError> {
        let attempt = match self.attempt.take() {
            Some(attempt) => attempt,
            None => self.begin(engine, None)?,
        };
        self.cursor = None;
        // This also deletes the cursor.
        self.retain(engine, attempt.last, Bound::Unbounded, &[], 0)?;
        let mut batch = Batch::default();
        batch.put(records::META_APPLIED, records::encode_position(position));
        let format = records::encode_number(records::FORMAT);
        batch.put(records::META_FORMAT, format);
        self.write(engine, batch)?;
        engine.finish_resync().map_err(storage)
    }
}

/// Decodes a chunk and the revisions of the records that it omits.
fn decode(chunk: Bytes) -> Result<(SnapshotChunk, Vec<Rev>), MachineError> {
    let chunk = SnapshotChunk::decode(chunk)
        .map_err(|error| damaged(format!("cannot decode a snapshot chunk: {error}")))?;
    let given = chunk.format;
    if !(FORMAT_PLAIN..=FORMAT_RESUMABLE).contains(&given) {
        return Err(damaged(format!(
            "unknown snapshot format {given}; this build supports {FORMAT_PLAIN} and \
             {FORMAT_RESUMABLE}"
        )));
    }
    let format = chunk
        .pairs
        .iter()
        .find(|pair| pair.key == records::META_FORMAT);
    if format.is_some_and(|pair| pair.value != records::encode_number(records::FORMAT)) {
        return Err(damaged(
            "the snapshot's state has an unsupported format version",
        ));
    }
    let held = held::decode(&chunk.held)
        .ok_or_else(|| damaged("a snapshot chunk has a malformed list of revisions"))?;
    Ok((chunk, held))
}
