//! Reclaims the disk space of deleted pairs by a full merge (a major compaction of the LSM tree).
//!
//! A deletion is a tombstone until it is merged with the pair it deletes. fjall merges only to keep
//! reads fast, so old SST files might otherwise never meet their tombstones.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use fjall::Keyspace;

use crate::engine::error::{EngineError, io_error};
use crate::engine::fjall::{Keyspaces, Store, files_of, release_gradually};
use crate::engine::interface::Reclaimed;
use crate::limits::{
    ENGINE_CHANGE_OVERHEAD_BYTES, ENGINE_IDLE_POLL_MS, ENGINE_IDLE_POLLS_MAX,
    ENGINE_MERGE_RESERVE_DIVISOR, ENGINE_MERGE_RESERVE_MARGIN_BYTES,
    ENGINE_MERGE_RESERVE_MAX_BYTES, ENGINE_SIZE_SCAN_PAIRS,
};

/// A key that no state machine uses, so deleting it is a no-op.
const UNUSED_KEY: &[u8] = &[0];

pub(in crate::engine) fn merge_all(store: &Store) -> Result<Reclaimed, EngineError> {
    // Obsolete files may be what is using the space.
    release_obsolete_files(store)?;
    if let Some(shortfall) = check_free_space(store)? {
        return Ok(shortfall);
    }
    await_workers(store);
    let both = [&store.keyspaces.main, &store.keyspaces.hot];
    // Hold the old tables until the end. Their last owner deletes their files, which is
    // slow and must not happen under a lock that reads and writes need.
    let old = both.map(files_of).concat().concat();
    set_merging(store, true);
    let merged = both
        .into_iter()
        .try_for_each(|keyspace| store.merge(keyspace));
    set_merging(store, false);
    merged?;
    release_obsolete_files(store)?;
    release_gradually(old);
    Ok(Reclaimed::Done)
}

fn set_merging(store: &Store, merging: bool) {
    store.merging.store(merging, Ordering::Relaxed);
    store.merging_alone.store(merging, Ordering::Relaxed);
}

/// Returns the shortfall if the live data does not fit: it is rewritten before the old files
/// are deleted.
pub(in crate::engine) fn check_free_space(store: &Store) -> Result<Option<Reclaimed>, EngineError> {
    store.remove_hints();
    let free_bytes = spare_bytes(store)?;
    if store.disk_bytes() <= free_bytes {
        return Ok(None);
    }
    // Much of the data may be dead, and only a scan can tell.
    let needed_bytes = live_bytes(store)?;
    Ok(
        (needed_bytes > free_bytes).then_some(Reclaimed::InsufficientSpace {
            needed_bytes,
            free_bytes,
        }),
    )
}

/// The free disk space that a rewrite may use.
pub(in crate::engine) fn spare_bytes(store: &Store) -> Result<u64, EngineError> {
    let disk = store.disk().map_err(io_error)?;
    let reserve =
        disk.total_bytes / ENGINE_MERGE_RESERVE_DIVISOR + ENGINE_MERGE_RESERVE_MARGIN_BYTES;
    Ok(disk
        .free_bytes
        .saturating_sub(reserve.min(ENGINE_MERGE_RESERVE_MAX_BYTES)))
}

/// Estimates the size of all live pairs.
fn live_bytes(store: &Store) -> Result<u64, EngineError> {
    let mut bytes = 0;
    let mut after = None::<Bytes>;
    loop {
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rest = (from, Bound::Unbounded);
        let pairs = store.keyspaces.range(&store.database.snapshot(), rest);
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
fn await_workers(store: &Store) {
    let Keyspaces { main, hot, .. } = &store.keyspaces;
    let flushed = |keyspace: &Keyspace| keyspace.sealed_memtable_count() == 0;
    for _ in 0..ENGINE_IDLE_POLLS_MAX {
        sleep(Duration::from_millis(ENGINE_IDLE_POLL_MS));
        if flushed(main) && flushed(hot) && store.database.active_compactions() == 0 {
            return;
        }
    }
}

/// Makes fjall release obsolete files and data retained for finished reads. It does so only
/// when a non-empty memtable is rotated, and only if no running read began before the last
/// write.
fn release_obsolete_files(store: &Store) -> Result<(), EngineError> {
    if !store.can_flush() {
        return Ok(());
    }
    store.remove_hot(UNUSED_KEY)?;
    sleep(Duration::from_millis(ENGINE_IDLE_POLL_MS));
    store.rotate_now()
}
