//! Rebuilds the key index from the stored records. One thread reads a batch of them while another
//! adds the previous batch to the index.

use std::ops::Bound;
use std::thread;

use prost::Message;
use standby_core::Position;
use standby_interface::MachineError;
use standby_store::engine::{Engine, PairIter};

use super::core::Core;
use super::index::{Change, KeyIndex, LoadBatch};
use super::leases::Leases;
use super::records::{self, Metadata};
use super::{storage, undecodable};
use crate::limits::{INDEX_LOAD_BYTES, INDEX_LOAD_DIVISOR};

/// Builds the index, and attaches keys to the leases, which must be loaded already.
pub(super) fn index(engine: &dyn Engine, core: &mut Core) -> Result<(), MachineError> {
    let from = &[records::RECORD][..];
    let to = &[records::RECORD + 1][..];
    let from = Bound::Included(from);
    let to = Bound::Excluded(to);
    let mut reader = Reader {
        pairs: engine.summaries(from, to),
        leases: &mut core.leases,
        position: core.applied,
        newest: core.readable,
        is_done: false,
    };
    let index = &mut core.index;
    let mut batch = LoadBatch::default();
    let mut next = LoadBatch::default();
    reader.read(&mut batch, batch_bytes(index))?;
    while !reader.is_done {
        let bytes = batch_bytes(index);
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("index-reader".into());
            let reading = thread.spawn_scoped(scope, || reader.read(&mut next, bytes));
            let reading = reading.map_err(|error| MachineError::Storage(Box::new(error)))?;
            index.load(&batch);
            (reading.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        std::mem::swap(&mut batch, &mut next);
    }
    index.load(&batch);
    Ok(())
}

/// A batch grows with the index, so that each leaf gets several of its keys.
fn batch_bytes(index: &KeyIndex) -> usize {
    let share = usize::try_from(index.footprint().total() / INDEX_LOAD_DIVISOR);
    (share.unwrap_or(usize::MAX)).clamp(*INDEX_LOAD_BYTES.start(), *INDEX_LOAD_BYTES.end())
}

struct Reader<'a> {
    pairs: PairIter<'a>,
    leases: &'a mut Leases,
    /// The applied position, for errors.
    position: Position,
    newest: i64,
    is_done: bool,
}

impl Reader<'_> {
    fn read(&mut self, batch: &mut LoadBatch, max_bytes: usize) -> Result<(), MachineError> {
        batch.clear();
        let mut kv = Metadata::default();
        while batch.bytes() < max_bytes {
            let Some(pair) = self.pairs.next() else {
                self.is_done = true;
                break;
            };
            let (key, record) = pair.map_err(storage)?;
            let change = self.decode(&key, &record, &mut kv);
            let change = change.map_err(|reason| undecodable(self.position, reason))?;
            batch.push(&kv.key, change);
            let lease = if kv.version == 0 { 0 } else { kv.lease };
            self.leases.bind(&kv.key, lease);
        }
        Ok(())
    }

    fn decode(&self, key: &[u8], record: &[u8], kv: &mut Metadata) -> Result<Change, String> {
        let rev = records::record_rev(key)
            .ok_or_else(|| format!("b\"{}\" is not a valid record key", key.escape_ascii()))?;
        if rev.main > self.newest {
            return Err(format!(
                "a record has revision {}, above the current revision {}",
                rev.main, self.newest
            ));
        }
        kv.clear();
        kv.merge(record)
            .map_err(|error| format!("record {}.{}: {error}", rev.main, rev.sub))?;
        Ok(Change {
            rev,
            created: kv.create_revision,
            version: kv.version,
        })
    }
}
