//! Makes the state durable: first the segments and their names, then one batch that lists them.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::file::write_error;
use super::format::{LIST_KEY, Listed, list_header};
use super::list::{List, Segment};
use super::{Changes, Shared};
use crate::disk::sync_directory;
use crate::engine::{Batch, EngineError};
use crate::limits::{CHECKPOINT_BACKLOG_FACTOR, CHECKPOINT_SYNC_BYTES, ENGINE_FLUSH_FREE_BYTES};

/// A segment's file size and dead bytes. Every change increases one of them.
type Extent = (u64, u64);

fn extent(segment: &Segment) -> Extent {
    (segment.file_bytes(), segment.dead_bytes())
}

/// The segments of the last checkpoint.
struct Stored {
    extents: HashMap<u64, Extent>,
    /// How much of what was appended since has been synced.
    synced_bytes: u64,
}

impl Stored {
    fn of(list: &List) -> Self {
        Self {
            extents: list.iter().map(|it| (it.file.id, extent(it))).collect(),
            synced_bytes: 0,
        }
    }
}

pub(super) struct Checkpoints {
    /// Held during each sync of a listed segment, because only one of two would see an error.
    stored: Mutex<Stored>,
    /// The hot changes of the last finished checkpoint.
    durable: Mutex<Arc<Changes>>,
}

impl Checkpoints {
    pub fn after(list: &List) -> Self {
        Self {
            stored: Mutex::new(Stored::of(list)),
            durable: Mutex::default(),
        }
    }
}

impl Shared {
    /// Whether `factor` times as much is waiting as a checkpoint should take.
    pub(super) fn is_behind(&self, factor: u64) -> bool {
        let state = self.state.read();
        state.appended_bytes >= self.options.segment_bytes * factor
            || state.changes_bytes >= self.store.memtable_bytes / CHECKPOINT_BACKLOG_FACTOR * factor
    }

    pub fn durable_position(&self, key: &[u8]) -> Option<Bytes> {
        self.checkpoints.durable.lock().get(key)?.clone()
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.store.disk().map_or(u64::MAX, |disk| disk.free_bytes)
    }

    /// Between checkpoints, this syncs in steps, so that the log's syncs never queue behind a whole
    /// segment.
    pub(super) fn checkpoint_if_due(&self) -> Result<(), EngineError> {
        if self.is_poisoned() {
            return Ok(());
        }
        // A failure would take a restart, and waiting loses nothing.
        if self.is_behind(1) && self.free_bytes() >= ENGINE_FLUSH_FREE_BYTES {
            return self.checkpoint();
        }
        let mut stored = self.checkpoints.stored.lock();
        let state = self.state.read();
        let appended_bytes = state.appended_bytes;
        let file = state.list.unsealed().map(|it| Arc::clone(&it.file));
        drop(state);
        let is_due =
            appended_bytes / CHECKPOINT_SYNC_BYTES > stored.synced_bytes / CHECKPOINT_SYNC_BYTES;
        let Some(file) = file.filter(|_| is_due) else {
            return Ok(());
        };
        stored.synced_bytes = appended_bytes;
        self.or_poison(file.sync())
    }

    pub fn checkpoint(&self) -> Result<(), EngineError> {
        let mut stored = self.checkpoints.stored.lock();
        self.check()?;
        let (list, changes) = {
            let mut state = self.state.write();
            state.taken = Arc::new(std::mem::take(&mut state.changes));
            (state.appended_bytes, state.changes_bytes) = (0, 0);
            (Arc::clone(&state.list), Arc::clone(&state.taken))
        };
        let next = Stored::of(&list);
        if changes.is_empty() && next.extents == stored.extents {
            return Ok(());
        }
        self.or_poison(self.store_checkpoint(&stored, (&list, &next), &changes))?;
        *stored = next;
        *self.checkpoints.durable.lock() = changes;
        Ok(())
    }

    fn store_checkpoint(
        &self,
        stored: &Stored,
        (list, next): (&List, &Stored),
        changes: &Changes,
    ) -> Result<(), EngineError> {
        let changes = changes.iter().map(|(key, it)| (key.clone(), it.clone()));
        let mut batch = Batch {
            changes: changes.collect(),
        };
        let mut has_new_file = false;
        for segment in list.iter() {
            let before = stored.extents.get(&segment.file.id).copied();
            if before.map(|(file_bytes, _)| file_bytes) != Some(segment.file_bytes()) {
                segment.file.sync()?;
                if segment.footer.is_some() {
                    segment.file.allow_closing();
                }
            }
            if before != Some(extent(segment)) {
                batch.put(Listed::key(segment.file.id), segment.listed().encode());
            }
            has_new_file |= before.is_none();
        }
        if has_new_file {
            let dir = &self.dir.path;
            sync_directory(dir).map_err(|error| write_error(dir, &error))?;
        }
        for id in stored.extents.keys() {
            if !next.extents.contains_key(id) {
                batch.remove(Listed::key(*id));
            }
        }
        batch.put(LIST_KEY, list_header(list.len()));
        let written = self.store.write(&batch).and_then(|()| self.store.persist());
        written.map_err(|error| self.store.write_failed(error))
    }
}
