//! One numbered directory of an engine, in either layout.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fjall::{Readable as _, Snapshot};

use super::image::Image;
use super::scrub::Tables;
use super::store::{Bounds, Store, bytes_of};
use super::{FjallOptions, engine_error};
use crate::engine::segments::{self, Segments};
use crate::engine::{Batch, EngineError, EngineSnapshot, Pair, PairIter, Reclaimed};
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
    /// Opens the database in `dir`. A missing one is created with tables.
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        let store = open_store(dir, options, has_segments(dir))?;
        Self::on(dir, store, options)
    }

    pub fn create_with_segments(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        let store = open_store(dir, options, true)?;
        Segments::create(dir, &store)?;
        Self::on(dir, store, options)
    }

    fn on(dir: &Path, store: Arc<Store>, options: &FjallOptions) -> Result<Self, EngineError> {
        let segments = Segments::open(dir, &store, options)?.map(Arc::new);
        Ok(Self { segments, store })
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

    /// Segments are read from the start of the range.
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
            None => (self.store.write(&batch)).map_err(|it| self.store.write_failed(it)),
        }
    }

    pub fn persist(&self) -> Result<(), EngineError> {
        match &self.segments {
            Some(segments) => segments.checkpoint(),
            None => (self.store.persist()).map_err(|it| self.store.write_failed(it)),
        }
    }

    pub fn snapshot(self) -> Box<dyn EngineSnapshot> {
        match &self.segments {
            Some(segments) => Box::new(SegmentsSnapshot {
                snapshot: segments.snapshot((Bound::Unbounded, Bound::Unbounded)),
                _database: self,
            }),
            None => Box::new(TablesSnapshot::of(self.store)),
        }
    }

    pub fn image(self) -> Box<dyn EngineSnapshot> {
        match &self.segments {
            Some(segments) => Box::new(SegmentsSnapshot {
                snapshot: segments.image(),
                _database: self,
            }),
            None => Box::new(Image::of(self.store)),
        }
    }

    pub fn files(self) -> Box<dyn Scrubbable> {
        let tables = Box::new(Tables(self.store));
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
            None => self.store.merge_all(),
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
        options.undo_keys = &[];
    }
    Store::open(dir, &options).map(Arc::new)
}

struct SegmentsSnapshot {
    snapshot: segments::Snapshot,
    _database: Database,
}

impl EngineSnapshot for SegmentsSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.snapshot.pairs((from, to), false)
    }
}

/// Field order matters: the snapshot must be dropped before the store.
pub(in crate::engine) struct TablesSnapshot {
    snapshot: Snapshot,
    store: Arc<Store>,
}

impl TablesSnapshot {
    pub fn of(store: Arc<Store>) -> Self {
        Self {
            snapshot: store.database.snapshot(),
            store,
        }
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.snapshot.get(self.store.keyspaces.of(key), key);
        Ok(value.map_err(engine_error)?.as_ref().map(bytes_of))
    }
}

impl EngineSnapshot for TablesSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.store.keyspaces.range(&self.snapshot, (from, to))
    }
}
