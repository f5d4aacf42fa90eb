//! Reclaims the disk space of deleted pairs by a full merge (a major compaction of the LSM tree).
//!
//! A deletion is a tombstone until it is merged with the pair it deletes. fjall merges only to keep
//! reads fast, so old SST files might otherwise never meet their tombstones.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace};

use super::image::files_of;
use super::obsolete::release_gradually;
use super::store::{Keyspaces, Store};
use super::{engine_error, io_error};
use crate::engine::{EngineError, Reclaimed};
use crate::limits::{
    ENGINE_CHANGE_OVERHEAD_BYTES, ENGINE_HOT_RUNS_MAX, ENGINE_IDLE_POLL_MS, ENGINE_IDLE_POLLS_MAX,
    ENGINE_MERGE_RESERVE_DIVISOR, ENGINE_MERGE_RESERVE_MARGIN_BYTES,
    ENGINE_MERGE_RESERVE_MAX_BYTES, ENGINE_SIZE_SCAN_PAIRS,
};

/// A key that no state machine uses, so deleting it is a no-op.
const UNUSED_KEY: &[u8] = &[0];

impl Store {
    pub(super) fn merge_all(&self) -> Result<Reclaimed, EngineError> {
        // Obsolete files may be what is using the space.
        self.release_obsolete_files()?;
        if let Some(shortfall) = self.check_free_space()? {
            return Ok(shortfall);
        }
        self.await_workers();
        let both = [&self.keyspaces.main, &self.keyspaces.hot];
        // Hold the old tables until the end. Their last owner deletes their files, which is
        // slow and must not happen under a lock that reads and writes need.
        let old = both.map(files_of).concat().concat();
        self.set_merging(true);
        let merged = both
            .into_iter()
            .try_for_each(|keyspace| self.merge(keyspace));
        self.set_merging(false);
        merged?;
        self.release_obsolete_files()?;
        release_gradually(old);
        Ok(Reclaimed::Done)
    }

    fn set_merging(&self, merging: bool) {
        self.merging.store(merging, Ordering::Relaxed);
        self.merging_alone.store(merging, Ordering::Relaxed);
    }

    /// A full merge blocks fjall's workers, while each flush adds a run to the hot keyspace. Too many
    /// would stop all writes until the merge ends.
    pub(super) fn limit_hot_runs(&self) -> Result<(), EngineError> {
        let hot = &self.keyspaces.hot;
        if self.merging.load(Ordering::Relaxed) && hot.tree.l0_run_count() >= ENGINE_HOT_RUNS_MAX {
            self.merge(hot)?;
        }
        Ok(())
    }

    /// Like `Keyspace::major_compact`, but with smaller output files, because reads and writes
    /// block while the last one is synced.
    fn merge(&self, keyspace: &Keyspace) -> Result<(), EngineError> {
        let snapshots = &self.database.supervisor.snapshot_tracker;
        keyspace
            .tree
            .major_compact(self.memtable_bytes, snapshots.get_seqno_safe_to_gc())
            .map_err(|error| engine_error(error.into()))
    }

    /// Returns the shortfall if the live data does not fit: it is rewritten before the old files
    /// are deleted.
    pub(super) fn check_free_space(&self) -> Result<Option<Reclaimed>, EngineError> {
        self.remove_hints();
        let free_bytes = self.spare_bytes()?;
        if self.disk_bytes() <= free_bytes {
            return Ok(None);
        }
        // Much of the data may be dead, and only a scan can tell.
        let needed_bytes = self.live_bytes()?;
        Ok(
            (needed_bytes > free_bytes).then_some(Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            }),
        )
    }

    /// The free disk space that a rewrite may use.
    pub(super) fn spare_bytes(&self) -> Result<u64, EngineError> {
        let disk = self.disk().map_err(io_error)?;
        let reserve =
            disk.total_bytes / ENGINE_MERGE_RESERVE_DIVISOR + ENGINE_MERGE_RESERVE_MARGIN_BYTES;
        Ok((disk.free_bytes).saturating_sub(reserve.min(ENGINE_MERGE_RESERVE_MAX_BYTES)))
    }

    /// Estimates the size of all live pairs.
    fn live_bytes(&self) -> Result<u64, EngineError> {
        let mut bytes = 0;
        let mut after = None::<Bytes>;
        loop {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let rest = (from, Bound::Unbounded);
            let pairs = self.keyspaces.range(&self.database.snapshot(), rest);
            let mut last = None;
            for pair in pairs.take(ENGINE_SIZE_SCAN_PAIRS) {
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

    /// Waits until the memtables are flushed and the resulting compactions are done (see
    /// `memtables_max`). Tombstones that are not flushed in time are left for the next merge.
    fn await_workers(&self) {
        let Keyspaces { main, hot, .. } = &self.keyspaces;
        let flushed = |keyspace: &Keyspace| keyspace.sealed_memtable_count() == 0;
        for _ in 0..ENGINE_IDLE_POLLS_MAX {
            sleep(Duration::from_millis(ENGINE_IDLE_POLL_MS));
            if flushed(main) && flushed(hot) && self.database.active_compactions() == 0 {
                return;
            }
        }
    }

    /// Makes fjall release obsolete files and data retained for finished reads. It does so only
    /// when a non-empty memtable is rotated, and only if no running read began before the last
    /// write.
    fn release_obsolete_files(&self) -> Result<(), EngineError> {
        if !self.can_flush() {
            return Ok(());
        }
        self.remove_hot(UNUSED_KEY)?;
        sleep(Duration::from_millis(ENGINE_IDLE_POLL_MS));
        self.rotate_now()
    }
}

#[cfg(test)]
mod tests;
