//! The sending side of a snapshot.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use prost::Message;
use standby_core::Position;
use standby_interface::{MachineError, SnapshotChunk, SnapshotSource};
use standby_store::engine::EngineSnapshot;

use super::held::{self, Digest};
use super::{FORMAT_PLAIN, FORMAT_RESUMABLE};
use crate::limits::{SNAPSHOT_CHUNK_BYTES, SNAPSHOT_HELD_BYTES, SNAPSHOT_HELD_RECORDS_MAX};
use crate::pb::statepb::{self, SnapshotCursor, SnapshotHeader};
use crate::state::core::Shared;
use crate::state::index::Rev;
use crate::state::{EtcdState, open, records, storage, undecodable};

/// Reads an engine image in chunks.
pub(in crate::state) struct Source {
    image: Box<dyn EngineSnapshot>,
    position: Position,
    format: u32,
    /// Goes into the first chunk.
    header: Option<SnapshotHeader>,
    receiver: Option<Receiver>,
    /// The last key sent or named.
    after: Option<Bytes>,
    /// The target size of a chunk.
    pub chunk_bytes: usize,
}

/// Decides which of the image's records the receiver holds.
struct Receiver {
    cursor: SnapshotCursor,
    /// The image holds nothing that a compaction at this revision deletes.
    swept: i64,
    /// The image's revision.
    revision: i64,
    shared: Arc<Shared>,
    /// The state's number of restores when the image was taken.
    restores: u64,
}

impl Receiver {
    /// Whether the receiver certainly holds the record. An earlier sender may have compacted
    /// further than this one, and then sent only the versions that are current at that revision.
    fn holds(&self, rev: Rev, record: &Bytes) -> bool {
        let compacted = self.cursor.compacted;
        if rev > self.cursor.through() {
            return false;
        }
        if rev.main > compacted || self.swept >= compacted {
            return true;
        }
        let Ok(kv) = records::decode_record(rev, record.clone()) else {
            return false;
        };
        // The index has moved on, but a version that it still finds is the right one.
        let core = self.shared.core.read();
        let current = core.index.get(&kv.key, compacted);
        self.revision >= compacted
            && core.restores == self.restores
            && current.is_some_and(|located| located.modified == rev)
    }
}

impl Source {
    /// Opens a snapshot of the applied state. A receiver whose `cursor` is empty or has an unknown
    /// format gets the format that every version reads.
    pub fn open(state: &EtcdState, cursor: &[u8]) -> Result<Self, MachineError> {
        let shared = &state.shared;
        let position = state.applied;
        let cursor = SnapshotCursor::decode(cursor)
            .map_err(|error| undecodable(position, format!("a snapshot cursor: {error}")))?;
        if state.discarded {
            let reason = "the state was discarded to make space for a resync";
            return Err(MachineError::Storage(reason.into()));
        }
        let mut source = Self {
            image: shared.engine.image(),
            position,
            format: FORMAT_PLAIN,
            header: None,
            receiver: None,
            after: None,
            chunk_bytes: SNAPSHOT_CHUNK_BYTES,
        };
        if cursor.format != FORMAT_RESUMABLE {
            return Ok(source);
        }
        let history = shared.history.load(Ordering::Relaxed);
        let resumes = cursor.through_main > 0 && cursor.history == history;
        source.format = FORMAT_RESUMABLE;
        source.header = Some(SnapshotHeader {
            history,
            revision: state.head.revision,
            compacted: state.head.compacted,
            index: position.index.0,
            resumes,
        });
        if resumes {
            source.receiver = Some(Receiver {
                cursor,
                swept: open::swept(&*shared.engine)?,
                revision: state.head.revision,
                shared: Arc::clone(shared),
                restores: shared.core.read().restores,
            });
        }
        Ok(source)
    }

    /// The pair's revision, if it is a record that the receiver holds.
    fn held(&self, key: &[u8], value: &Bytes) -> Option<Rev> {
        let receiver = self.receiver.as_ref()?;
        records::record_rev(key).filter(|rev| receiver.holds(*rev, value))
    }
}

impl SnapshotSource for Source {
    fn position(&self) -> Position {
        self.position
    }

    fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, MachineError> {
        let from = self.after.as_deref();
        let from = from.map_or(Bound::Unbounded, Bound::Excluded);
        let mut pairs = Vec::new();
        let mut held = Vec::new();
        let mut digest = Digest::default();
        let mut bytes = 0;
        let mut held_bytes = 0;
        let mut last = None;
        for pair in self.image.range(from, Bound::Unbounded) {
            let (key, value) = pair.map_err(storage)?;
            last = Some(key.clone());
            if let Some(rev) = self.held(&key, &value) {
                held_bytes += value.len();
                digest.add(&key, &value);
                held.push(rev);
            } else {
                bytes += key.len() + value.len();
                pairs.push(statepb::Pair { key, value });
            }
            if bytes + held.len() >= self.chunk_bytes
                || held_bytes >= SNAPSHOT_HELD_BYTES
                || held.len() == SNAPSHOT_HELD_RECORDS_MAX
            {
                break;
            }
        }
        if last.is_none() {
            return Ok(None);
        }
        self.after = last;
        let chunk = statepb::SnapshotChunk {
            format: self.format,
            pairs,
            header: self.header.take(),
            held_digest: if held.is_empty() { 0 } else { digest.finish() },
            held: held::encode(&held),
        };
        Ok(Some(Bytes::from(chunk.encode_to_vec())))
    }
}
