//! One numbered directory of an engine.
//!
//! Every database has a fjall store. With segments, the store holds only the hot keys and the list of
//! segments. Otherwise its tables hold all pairs, as for ZEO's index.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::error::EngineError;
use super::fjall::{Store, StoreSnapshot, TableFiles};
use super::interface::{Batch, Bounds, EngineSnapshot, Pair, PairIter, Reclaimed};
use super::options::FjallOptions;
use super::segments::{self, Segments};
use crate::limits::SEGMENT_LIST_MEMTABLE_DIVISOR;
use crate::scrub::Scrubbable;

pub(super) fn has_segments(dir: &Path) -> bool {
    dir.join(segments::DIRECTORY).exists()
}

/// Field order matters: the segments must be closed before the store.
#[derive(Clone)]
pub(super) struct Database {
    /// `None` if the records are in the store's tables.
    pub segments: Option<Arc<Segments>>,
    pub store: Arc<Store>,
}

impl Database {
    /// Opens the database in `dir`.
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        let store = open_store(dir, options, has_segments(dir))?;
        Self::with_store(dir, store, options)
    }

    pub fn create(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        let store = open_store(dir, options, options.uses_segments)?;
        if options.uses_segments {
            Segments::create(dir, &store)?;
        }
        Self::with_store(dir, store, options)
    }

    fn with_store(
        dir: &Path,
        store: Arc<Store>,
        options: &FjallOptions,
    ) -> Result<Self, EngineError> {
        let segments = Segments::open(dir, &store, options)?.map(Arc::new);
        Ok(Self { segments, store })
    }

    pub fn retained_bytes(&self) -> u64 {
        let segments = self.segments.as_ref();
        segments.map_or(0, |segments| segments.retained_bytes())
    }

    pub fn is_poisoned(&self) -> bool {
        let segments = self.segments.as_ref();
        segments.is_some_and(|segments| segments.is_poisoned()) || self.store.is_poisoned()
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match &self.segments {
            Some(segments) => segments.get(key),
            None => self.store.get(key),
        }
    }

    pub fn value_bytes(&self, key: &[u8]) -> Result<Option<usize>, EngineError> {
        let segments = self.segments.as_ref();
        match segments.and_then(|segments| segments.record_bytes(key)) {
            Some(bytes) => Ok(Some(bytes)),
            None => Ok(self.get(key)?.map(|value| value.len())),
        }
    }

    /// With `summarized`, a summary may replace any value. The result keeps the files alive.
    pub fn range(self, bounds: Bounds<'_>, summarized: bool) -> PairIter<'static> {
        let pairs = match &self.segments {
            Some(segments) => segments.snapshot(bounds).pairs(bounds, summarized),
            None => self.store.range(bounds),
        };
        Box::new(pairs.inspect(move |_| {
            let _keep_alive = &self;
        }))
    }

    /// Segments cannot be read backwards, so with them this reads the whole range.
    pub fn last(self, bounds: Bounds<'_>) -> Result<Option<Pair>, EngineError> {
        if self.segments.is_some() {
            return self
                .range(bounds, false)
                .try_fold(None, |_, pair| pair.map(Some));
        }
        let store = &self.store;
        store.keyspaces.last(&store.database.snapshot(), bounds)
    }

    pub fn write(&self, batch: Batch) -> Result<(), EngineError> {
        match &self.segments {
            Some(segments) => segments.write(batch),
            None => self
                .store
                .write(&batch)
                .map_err(|error| self.store.write_failed(error)),
        }
    }

    pub fn persist(&self) -> Result<(), EngineError> {
        match &self.segments {
            Some(segments) => segments.checkpoint(),
            None => self
                .store
                .persist()
                .map_err(|error| self.store.write_failed(error)),
        }
    }

    pub fn snapshot(self) -> Box<dyn EngineSnapshot> {
        match &self.segments {
            Some(segments) => Box::new(SegmentsSnapshot {
                snapshot: segments.snapshot((Bound::Unbounded, Bound::Unbounded)),
                _database: self,
            }),
            None => Box::new(StoreSnapshot::of(self.store)),
        }
    }

    pub fn image(self) -> Box<dyn EngineSnapshot> {
        match &self.segments {
            Some(segments) => Box::new(SegmentsSnapshot {
                snapshot: segments.image(),
                _database: self,
            }),
            None => self.snapshot(),
        }
    }

    pub fn files(self) -> Box<dyn Scrubbable> {
        let tables = Box::new(TableFiles { store: self.store });
        match self.segments {
            Some(segments) => segments.files(tables),
            None => tables,
        }
    }

    pub fn disk_bytes(&self) -> u64 {
        match &self.segments {
            Some(segments) => segments.disk_bytes(),
            None => self.store.disk_bytes(),
        }
    }

    pub fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        match &self.segments {
            Some(segments) => segments.reclaim(),
            None => Ok(Reclaimed::Done),
        }
    }
}

fn open_store(
    dir: &Path,
    options: &FjallOptions,
    has_segments: bool,
) -> Result<Arc<Store>, EngineError> {
    let mut options = options.clone();
    if has_segments {
        options.memtable_bytes /= SEGMENT_LIST_MEMTABLE_DIVISOR;
    }
    Store::open(dir, &options).map(Arc::new)
}

/// Keeps the database open for as long as the snapshot exists.
struct SegmentsSnapshot {
    snapshot: segments::Snapshot,
    _database: Database,
}

impl EngineSnapshot for SegmentsSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.snapshot.pairs((from, to), false)
    }
}
