//! A snapshot of a store, for short reads. It pins all later writes in memory.

use std::ops::Bound;
use std::sync::Arc;

use fjall::Snapshot;

use super::store::Store;
use crate::engine::interface::{EngineSnapshot, PairIter};

/// Field order matters: the snapshot must be dropped before the store.
pub(in crate::engine) struct StoreSnapshot {
    snapshot: Snapshot,
    store: Arc<Store>,
}

impl StoreSnapshot {
    pub fn of(store: Arc<Store>) -> Self {
        Self {
            snapshot: store.database.snapshot(),
            store,
        }
    }
}

impl EngineSnapshot for StoreSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.store.keyspaces.range(&self.snapshot, (from, to))
    }
}
