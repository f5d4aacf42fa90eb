//! Makes the state durable: first the segments and their names, then one batch that lists them.

use std::sync::Arc;

use bytes::Bytes;

use super::file::write_error;
use super::format::{LIST_KEY, Listed, list_header};
use super::list::List;
use super::shared::Shared;
use super::state::{Changes, Extent, Stored};
use crate::disk::sync_directory;
use crate::engine::error::EngineError;
use crate::engine::interface::Batch;
use crate::limits::{CHECKPOINT_SYNC_BYTES, ENGINE_FLUSH_FREE_BYTES};

impl Shared {
    /// The value that the last finished checkpoint stored for a hot key, if it changed that key.
    pub fn durable_position(&self, key: &[u8]) -> Option<Bytes> {
        self.durable.lock().get(key)?.clone()
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.store.disk().map_or(u64::MAX, |disk| disk.free_bytes)
    }

    /// Takes a checkpoint if one is due. Between checkpoints, this syncs the unsealed segment in
    /// steps, so that the log's syncs never queue behind a whole segment.
    pub(super) fn checkpoint_if_due(&self) -> Result<(), EngineError> {
        if self.is_poisoned() {
            return Ok(());
        }
        // On a full disk the checkpoint waits. That loses nothing, while a failure would need a restart.
        if self.is_behind_by(1) && self.free_bytes() >= ENGINE_FLUSH_FREE_BYTES {
            return self.checkpoint();
        }
        let mut stored = self.stored.lock();
        let state = self.state.read();
        let appended_bytes = state.appended_bytes;
        let file = state
            .list
            .unsealed()
            .map(|segment| Arc::clone(&segment.file));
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
        let mut stored = self.stored.lock();
        self.check_not_poisoned()?;
        let (list, changes) = {
            let mut state = self.state.write();
            state.checkpointed = Arc::new(std::mem::take(&mut state.changes));
            state.appended_bytes = 0;
            state.changes_bytes = 0;
            (Arc::clone(&state.list), Arc::clone(&state.checkpointed))
        };
        let next = Stored::of(&list);
        if changes.is_empty() && next.extents == stored.extents {
            return Ok(());
        }
        self.or_poison(self.store_checkpoint(&stored, &next, &list, &changes))?;
        *stored = next;
        *self.durable.lock() = changes;
        Ok(())
    }

    /// Syncs the segments that differ between `stored` and `next`, and then writes those differences
    /// and the `changes` to the store.
    fn store_checkpoint(
        &self,
        stored: &Stored,
        next: &Stored,
        list: &List,
        changes: &Changes,
    ) -> Result<(), EngineError> {
        let changes = changes
            .iter()
            .map(|(key, value)| (key.clone(), value.clone()));
        let mut batch = Batch {
            changes: changes.collect(),
        };
        let mut has_new_file = false;
        for segment in list.iter() {
            let before = stored.extents.get(&segment.file.id).copied();
            let now = Extent::of(segment);
            if before.is_none_or(|before| before.file_bytes != now.file_bytes) {
                segment.file.sync()?;
                if segment.footer.is_some() {
                    segment.file.allow_closing();
                }
            }
            if before != Some(now) {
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
