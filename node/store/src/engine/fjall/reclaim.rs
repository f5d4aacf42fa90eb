//! Giving back the disk space of what was removed.
//!
//! A removal is a mark until it is merged with what it removes. The library merges to keep reads fast, and
//! old sorted files may wait for their marks for ever. Here all are merged at once.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace};

use super::store::{Keyspaces, Store};
use super::{failed, failed_io};
use crate::engine::{EngineError, Reclaimed};
use crate::limits::{
    ENGINE_CHANGE_OVERHEAD_BYTES, ENGINE_MERGE_LEAVES_BYTES, ENGINE_MERGE_LEAVES_DIVISOR,
    ENGINE_MERGE_LEAVES_MORE_BYTES, ENGINE_SETTLE_LOOKS_MAX, ENGINE_SETTLE_MS, ENGINE_SUM_PAIRS,
};

/// No key of a state: removing it changes nothing.
const NOBODYS_KEY: &[u8] = &[0];

impl Store {
    pub(super) fn merge_all(&self) -> Result<Reclaimed, EngineError> {
        // They may be what takes the room.
        self.forget_old_files()?;
        if let Some(refused) = self.lacks_room()? {
            return Ok(refused);
        }
        self.await_workers();
        let both = [&self.keyspaces.main, &self.keyspaces.apart];
        // Held to the end: whoever lets go of the old files last removes them, which takes long. It must not
        // be somebody who holds a lock that reads and writes wait for.
        let _old = both.map(|keyspace| keyspace.tree.current_version());
        self.merging.store(true, Ordering::Relaxed);
        let merged = both
            .into_iter()
            .try_for_each(|keyspace| self.merge(keyspace));
        self.merging.store(false, Ordering::Relaxed);
        merged?;
        self.forget_old_files()?;
        Ok(Reclaimed::Done)
    }

    /// As `Keyspace::major_compact`, with smaller files: reads and writes wait while the last one is synced.
    fn merge(&self, keyspace: &Keyspace) -> Result<(), EngineError> {
        let snapshots = &self.database.supervisor.snapshot_tracker;
        keyspace
            .tree
            .major_compact(self.memtable_bytes, snapshots.get_seqno_safe_to_gc())
            .map_err(|error| failed(error.into()))
    }

    /// What is left is written anew before the old files go.
    fn lacks_room(&self) -> Result<Option<Reclaimed>, EngineError> {
        let disk = self.disk().map_err(failed_io)?;
        let leaves =
            disk.total_bytes / ENGINE_MERGE_LEAVES_DIVISOR + ENGINE_MERGE_LEAVES_MORE_BYTES;
        let free_bytes = disk
            .free_bytes
            .saturating_sub(leaves.min(ENGINE_MERGE_LEAVES_BYTES));
        if self.disk_bytes() <= free_bytes {
            return Ok(None);
        }
        // Much of it may be dead: only reading tells.
        let needed_bytes = self.live_bytes()?;
        Ok(
            (needed_bytes > free_bytes).then_some(Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            }),
        )
    }

    /// What all pairs take that are not removed, about.
    fn live_bytes(&self) -> Result<u64, EngineError> {
        let (mut bytes, mut after) = (0, None::<Bytes>);
        loop {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let rest = (from, Bound::Unbounded);
            let pairs = self.keyspaces.range(&self.database.snapshot(), rest);
            let mut last = None;
            for pair in pairs.take(ENGINE_SUM_PAIRS) {
                let (key, value) = pair?;
                bytes += (key.len() + value.len()) as u64 + ENGINE_CHANGE_OVERHEAD_BYTES;
                last = Some(key);
            }
            if last.is_none() {
                return Ok(bytes);
            }
            after = last;
        }
    }

    /// Until the memtables are flushed, and what this asked of the library's threads is done: see
    /// `memtables_max`. Marks that are not flushed in time are merged the next time.
    fn await_workers(&self) {
        let Keyspaces { main, apart, .. } = &self.keyspaces;
        let flushed = |keyspace: &Keyspace| keyspace.sealed_memtable_count() == 0;
        for _ in 0..ENGINE_SETTLE_LOOKS_MAX {
            sleep(Duration::from_millis(ENGINE_SETTLE_MS));
            if flushed(main) && flushed(apart) && self.database.active_compactions() == 0 {
                return;
            }
        }
    }

    /// Closes the memtables with something in them: only then the library lets go of old files, and of what reads that
    /// have ended might have needed; and only if no read is under way that began before the last write.
    fn forget_old_files(&self) -> Result<(), EngineError> {
        let mut batch = self.database.batch();
        batch.remove(&self.keyspaces.apart, NOBODYS_KEY);
        batch.commit().map_err(failed)?;
        sleep(Duration::from_millis(ENGINE_SETTLE_MS));
        self.close_now()
    }
}
