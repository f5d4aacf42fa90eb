//! Sends and restores snapshots of the whole state, to resync a node that is far behind.
//!
//! A chunk holds a format version and engine pairs in key order. A restore writes alongside the
//! existing state, so a restart before it finishes finds the old state, never a partial one. The
//! old state may be the only other copy of the sender's data.

use std::ops::Bound;

use bytes::Bytes;
use prost::Message;
use standby_core::Position;
use standby_interface::{MachineError, SnapshotChunk, SnapshotSource};
use standby_store::engine::{Batch, Engine, EngineSnapshot};

use super::{records, storage, undecodable};
use crate::limits::SNAPSHOT_CHUNK_BYTES;
use crate::pb::statepb;

/// The chunk format version.
const FORMAT: u32 = 1;

/// Reads an engine image in chunks.
pub(super) struct Source {
    image: Box<dyn EngineSnapshot>,
    position: Position,
    /// The last key sent.
    after: Option<Bytes>,
    done: bool,
}

impl Source {
    pub fn new(image: Box<dyn EngineSnapshot>, position: Position) -> Self {
        Self {
            image,
            position,
            after: None,
            done: false,
        }
    }
}

impl SnapshotSource for Source {
    fn position(&self) -> Position {
        self.position
    }

    fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, MachineError> {
        if self.done {
            return Ok(None);
        }
        let from = self
            .after
            .as_ref()
            .map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let mut chunk = statepb::SnapshotChunk {
            format: FORMAT,
            pairs: Vec::new(),
        };
        let mut bytes = 0;
        self.done = true;
        for pair in self.image.range(from, Bound::Unbounded) {
            let (key, value) = pair.map_err(storage)?;
            bytes += key.len() + value.len();
            chunk.pairs.push(statepb::Pair { key, value });
            if bytes >= SNAPSHOT_CHUNK_BYTES {
                self.done = false;
                break;
            }
        }
        let Some(last) = chunk.pairs.last() else {
            return Ok(None);
        };
        self.after = Some(last.key.clone());
        Ok(Some(Bytes::from(chunk.encode_to_vec())))
    }
}

/// A restore in progress.
pub(super) struct Restore {
    last: Option<Bytes>,
}

impl Restore {
    /// Starts a restore alongside the engine's current contents.
    pub fn begin(engine: &dyn Engine) -> Result<Self, MachineError> {
        engine.begin_resync().map_err(storage)?;
        Ok(Self { last: None })
    }

    /// Validates and writes the next chunk.
    pub fn take(&mut self, engine: &dyn Engine, chunk: Bytes) -> Result<(), MachineError> {
        let damaged = |reason: String| undecodable(Position::START, reason);
        let chunk = statepb::SnapshotChunk::decode(chunk)
            .map_err(|error| damaged(format!("cannot decode a snapshot chunk: {error}")))?;
        if chunk.format != FORMAT {
            let given = chunk.format;
            return Err(damaged(format!(
                "unknown snapshot format {given}; this build supports {FORMAT}"
            )));
        }
        let mut batch = Batch::default();
        for pair in chunk.pairs {
            if self.last.as_ref().is_some_and(|last| *last >= pair.key) {
                return Err(damaged("snapshot chunks are out of order".to_owned()));
            }
            if pair.key == records::META_FORMAT
                && pair.value != records::encode_number(records::FORMAT)
            {
                return Err(damaged(
                    "the snapshot's state has an unsupported format version".to_owned(),
                ));
            }
            self.last = Some(pair.key.clone());
            batch.put(pair.key, pair.value);
        }
        engine.write_resync(batch).map_err(storage)
    }

    /// Durably replaces the old state with the restored one.
    pub fn finish(engine: &dyn Engine, position: Position) -> Result<(), MachineError> {
        let mut batch = Batch::default();
        batch.put(records::META_APPLIED, records::encode_position(position));
        let format = records::encode_number(records::FORMAT);
        batch.put(records::META_FORMAT, format);
        engine.write_resync(batch).map_err(storage)?;
        engine.finish_resync().map_err(storage)
    }
}
