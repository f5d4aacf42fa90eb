//! Sending the whole state to a node that is far behind, and taking it in.
//!
//! A piece holds pairs of the engine, ascending, and the number of its format. They are taken in beside the state
//! that is there: until all have come a restart finds that one, never half of another. It may be the only other copy
//! of what the sender has.

use std::ops::Bound;

use bytes::Bytes;
use prost::Message;
use standby_core::Position;
use standby_interface::{MachineError, SnapshotChunk, SnapshotSource};
use standby_store::engine::{Batch, Engine, EngineSnapshot};

use super::{incomprehensible, records, storage};
use crate::limits::SNAPSHOT_CHUNK_BYTES;
use crate::pb::statepb;

/// The format of the pieces.
const FORMAT: u32 = 1;

/// A consistent image, read piece by piece.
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

/// A restore that has begun.
pub(super) struct Restore {
    last: Option<Bytes>,
}

impl Restore {
    /// Begins beside what the engine holds.
    pub fn begin(engine: &dyn Engine) -> Result<Self, MachineError> {
        engine.begin_resync().map_err(storage)?;
        Ok(Self { last: None })
    }

    /// Takes in the next piece.
    pub fn take(&mut self, engine: &dyn Engine, chunk: Bytes) -> Result<(), MachineError> {
        let damaged = |what: String| incomprehensible(Position::START, what);
        let chunk = statepb::SnapshotChunk::decode(chunk)
            .map_err(|error| damaged(format!("piece of a snapshot: {error}")))?;
        if chunk.format != FORMAT {
            let given = chunk.format;
            return Err(damaged(format!(
                "snapshot format {given} is not known, only {FORMAT}"
            )));
        }
        let mut batch = Batch::default();
        for pair in chunk.pairs {
            if self.last.as_ref().is_some_and(|last| *last >= pair.key) {
                return Err(damaged(
                    "the pieces of a snapshot are out of order".to_owned(),
                ));
            }
            if pair.key == records::META_FORMAT
                && pair.value != records::encode_number(records::FORMAT)
            {
                return Err(damaged(
                    "the state has a format of another version".to_owned(),
                ));
            }
            self.last = Some(pair.key.clone());
            batch.put(pair.key, pair.value);
        }
        engine.write_resync(batch).map_err(storage)
    }

    /// Puts the restored state in the place of the old one, durably.
    pub fn finish(engine: &dyn Engine, position: Position) -> Result<(), MachineError> {
        let mut batch = Batch::default();
        batch.put(records::META_APPLIED, records::encode_position(position));
        let format = records::encode_number(records::FORMAT);
        batch.put(records::META_FORMAT, format);
        engine.write_resync(batch).map_err(storage)?;
        engine.finish_resync().map_err(storage)
    }
}
