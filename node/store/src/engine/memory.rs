//! An in-memory engine, used as the reference model in tests and by the simulator.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::error::EngineError;
use super::interface::{Batch, Engine, EngineSnapshot, Pair, PairIter, Reclaimed, is_empty_range};
use super::segments::{HEADER_BYTES, KEY_BYTES};

/// The contents of a [`MemoryEngine`]. Shared through an `Arc` and copied on write.
pub type Content = BTreeMap<Bytes, Bytes>;

/// An [`Engine`] backed by a sorted map. Nothing survives the process. It counts sizes as segments do, and
/// takes every key of a record's length for a record.
#[derive(Debug, Default)]
pub struct MemoryEngine {
    map: RwLock<Arc<Content>>,
    /// The contents that a resync is writing to replace `map`.
    resynced: Mutex<Content>,
}

fn change(content: &mut Content, batch: Batch) {
    for (key, value) in batch.changes {
        match value {
            Some(value) => content.insert(key, value),
            None => content.remove(&key),
        };
    }
}

impl MemoryEngine {
    /// Creates an engine with the given contents.
    #[must_use]
    pub fn with_content(content: Arc<Content>) -> Self {
        Self {
            map: RwLock::new(content),
            resynced: Mutex::default(),
        }
    }

    /// Returns the current contents.
    #[must_use]
    pub fn content(&self) -> Arc<Content> {
        Arc::clone(&self.map.read())
    }
}

struct MemorySnapshot(Arc<Content>);

fn range_of(map: &Content, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Vec<(Bytes, Bytes)> {
    if is_empty_range(from, to) {
        return Vec::new();
    }
    map.range::<[u8], _>((from, to))
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect()
}

impl EngineSnapshot for MemorySnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        Box::new(range_of(&self.0, from, to).into_iter().map(Ok))
    }
}

impl Engine for MemoryEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.map.read().get(key).cloned())
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        Box::new(range_of(&self.map.read(), from, to).into_iter().map(Ok))
    }

    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        if is_empty_range(from, to) {
            return Ok(None);
        }
        let map = self.map.read();
        let last = map.range::<[u8], _>((from, to)).next_back();
        Ok(last.map(|(key, value)| (key.clone(), value.clone())))
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        change(Arc::make_mut(&mut self.map.write()), batch);
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        Box::new(MemorySnapshot(self.content()))
    }

    fn begin_resync(&self) -> Result<(), EngineError> {
        self.resynced.lock().clear();
        Ok(())
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        change(&mut self.resynced.lock(), batch);
        Ok(())
    }

    fn resync_range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        let pairs = range_of(&self.resynced.lock(), from, to);
        Box::new(pairs.into_iter().map(Ok))
    }

    fn abort_resync(&self) {
        self.resynced.lock().clear();
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        *self.map.write() = Arc::new(std::mem::take(&mut self.resynced.lock()));
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.map
            .read()
            .iter()
            .map(|(key, value)| (key.len() + value.len() + HEADER_BYTES - KEY_BYTES) as u64)
            .sum()
    }

    fn retained_bytes(&self) -> u64 {
        let map = self.map.read();
        let records = map.iter().filter(|(key, _)| key.len() == KEY_BYTES);
        records
            .map(|(_, value)| (HEADER_BYTES + value.len()) as u64)
            .sum()
    }

    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        Ok(Reclaimed::Done)
    }
}
