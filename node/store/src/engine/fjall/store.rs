//! One fjall database in its own directory.

use std::collections::HashSet;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use fjall::{
    AbstractTree as _, Database, Guard, Keyspace, KeyspaceCreateOptions, Readable, Snapshot,
    UserValue,
};
use parking_lot::Mutex;

use super::active_journal::ActiveJournal;
use super::obsolete::{PinnedTables, files_of};
use super::pacing::Pacing;
use super::{journals, manifests};
use crate::disk::{DiskSpace, create_directory, disk_space, sync_directory};
use crate::engine::directory;
use crate::engine::error::{EngineError, engine_error, io_error};
use crate::engine::interface::{Batch, Bounds, Pair, PairIter, is_empty_range};
use crate::engine::options::{FjallOptions, open_files_max};
use crate::limits::{
    ENGINE_CHANGE_OVERHEAD_BYTES, ENGINE_FLUSH_FREE_BYTES, ENGINE_IMAGE_FREE_BYTES,
    ENGINE_MERGE_MEMTABLE_FACTOR, ENGINE_WRITEBACK_BYTES,
};

const KEYSPACE: &str = "state";
/// The keyspace of the hot keys, under its on-disk name.
const KEYSPACE_HOT: &str = "apart";
const HINT_DIRECTORIES: [&str; 2] = ["hints", "hints.discarded"];
/// Disables a size limit in fjall.
const UNLIMITED_BYTES: u64 = u64::MAX;

pub(in crate::engine) fn bytes_of(value: &UserValue) -> Bytes {
    Bytes::copy_from_slice(value)
}

fn pair_of(guard: Guard) -> Result<Pair, EngineError> {
    let (key, value) = guard.into_inner().map_err(engine_error)?;
    Ok((bytes_of(&key), bytes_of(&value)))
}

/// Options shared by both keyspaces.
fn keyspace_options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(UNLIMITED_BYTES)
        .manual_journal_persist(true)
}

/// The two keyspaces and the key at which they split.
#[derive(Clone)]
pub(in crate::engine) struct Keyspaces {
    /// Keys below `hot_keys_from`.
    pub main: Keyspace,
    /// Keys from `hot_keys_from` on.
    pub hot: Keyspace,
    hot_keys_from: Option<&'static [u8]>,
}

impl Keyspaces {
    fn open(database: &Database, options: &FjallOptions) -> fjall::Result<Self> {
        Ok(Self {
            main: database.keyspace(KEYSPACE, keyspace_options)?,
            hot: database.keyspace(KEYSPACE_HOT, keyspace_options)?,
            hot_keys_from: options.hot_keys_from,
        })
    }

    pub fn is_hot(&self, key: &[u8]) -> bool {
        self.hot_keys_from.is_some_and(|from| key >= from)
    }

    pub fn of(&self, key: &[u8]) -> &Keyspace {
        if self.is_hot(key) {
            &self.hot
        } else {
            &self.main
        }
    }

    /// The part of a range that is below the hot keys. Reads of the main keyspace must stop there,
    /// because it may hold undo records for hot keys.
    fn main_part<'a>(&self, (from, to): Bounds<'a>) -> Option<Bounds<'a>> {
        let to = match (to, self.hot_keys_from) {
            (Bound::Included(key) | Bound::Excluded(key), Some(hot)) if key < hot => to,
            (_, Some(hot)) => Bound::Excluded(hot),
            (_, None) => to,
        };
        (!is_empty_range(from, to)).then_some((from, to))
    }

    /// Atomically moves keys that are in the wrong keyspace, because `hot_keys_from` changed or
    /// because they are an undo record (see [`FjallOptions::undo_keys`]).
    fn migrate_keys(&self, database: &Database, journal: &ActiveJournal) -> fjall::Result<()> {
        let nothing = (Bound::Excluded(&[][..]), Bound::Included(&[][..]));
        let (in_main, in_hot) = match self.hot_keys_from {
            Some(from) => (
                (Bound::Included(from), Bound::Unbounded),
                (Bound::Unbounded, Bound::Excluded(from)),
            ),
            None => (nothing, (Bound::Unbounded, Bound::Unbounded)),
        };
        let snapshot = database.snapshot();
        let mut batch = database.batch();
        let moves = [
            (&self.main, in_main, &self.hot),
            (&self.hot, in_hot, &self.main),
        ];
        for (from, (first, last), to) in moves {
            if is_empty_range(first, last) {
                continue;
            }
            for guard in snapshot.range::<&[u8], _>(from, (first, last)) {
                let (key, value) = guard.into_inner()?;
                batch.insert(to, key.clone(), value);
                batch.remove(from, key);
            }
        }
        journal.commit(database, batch)
    }

    pub fn range<'a>(
        &self,
        snapshot: &Snapshot,
        (from, to): (Bound<&[u8]>, Bound<&[u8]>),
    ) -> PairIter<'a> {
        if is_empty_range(from, to) {
            return Box::new(std::iter::empty());
        }
        let main = self.main_part((from, to));
        let main = main.map(|bounds| snapshot.range::<&[u8], _>(&self.main, bounds));
        let hot = snapshot.range::<&[u8], _>(&self.hot, (from, to));
        // Every key in the main keyspace sorts before every hot key.
        Box::new(main.into_iter().flatten().chain(hot).map(pair_of))
    }

    pub fn last(
        &self,
        snapshot: &Snapshot,
        (from, to): (Bound<&[u8]>, Bound<&[u8]>),
    ) -> Result<Option<Pair>, EngineError> {
        if is_empty_range(from, to) {
            return Ok(None);
        }
        let of = |keyspace, bounds| snapshot.range::<&[u8], _>(keyspace, bounds).next_back();
        let last = of(&self.hot, (from, to));
        let last = last.or_else(|| of(&self.main, self.main_part((from, to))?));
        last.map(pair_of).transpose()
    }
}

/// Removes the database's directory on drop, if requested.
struct DirCleanup {
    dir: PathBuf,
    remove: AtomicBool,
}

impl Drop for DirCleanup {
    fn drop(&mut self) {
        if !*self.remove.get_mut() {
            return;
        }
        if let Err(error) = directory::remove(&self.dir) {
            tracing::warn!(%error, "cannot remove the replaced state; it will be removed at the next start");
        }
    }
}

/// The state behind the write lock.
struct Writer {
    /// Bytes in the active memtables.
    unflushed: u64,
    /// The keys whose undo records this process has not canceled yet.
    undo_keys: &'static [&'static [u8]],
}

/// An open database.
pub(in crate::engine) struct Store {
    pinned: Mutex<PinnedTables>,
    pub keyspaces: Keyspaces,
    pub database: Database,
    journal: ActiveJournal,
    pub memtable_bytes: u64,
    writer: Mutex<Writer>,
    /// Number of memtable rotations. Changes only while `writer` is locked.
    rotations: AtomicU64,
    /// Whether a full merge is running.
    pub merging: AtomicBool,
    /// Whether no memtable has been sealed since that merge began.
    pub merging_alone: AtomicBool,
    /// Number of images waiting for their data to be flushed.
    pub awaiting_flush: AtomicUsize,
    /// Whether the engine has ever served reads from this store.
    was_current: AtomicBool,
    /// Declared last, so that the database is closed before its directory is removed.
    cleanup: DirCleanup,
}

impl Store {
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        create_directory(dir).map_err(io_error)?;
        manifests::verify(dir).map_err(|error| engine_error(error.into()))?;
        journals::verify(dir).map_err(|error| engine_error(error.into()))?;
        let journal = ActiveJournal::recover(dir).map_err(|error| engine_error(error.into()))?;
        let pacing = Arc::new(Pacing::default());
        let filter = Arc::clone(&pacing);
        let database = Database::builder(dir)
            .with_compaction_filter_factories(Arc::new(move |name| {
                (name == KEYSPACE).then(|| filter.clone() as _)
            }))
            .cache_size(options.cache_bytes)
            // Journals are deleted once their data is flushed, and both keyspaces flush together.
            .max_journaling_size(UNLIMITED_BYTES)
            .max_cached_files(Some(open_files_max()))
            .worker_threads(options.workers)
            .manual_journal_persist(true)
            .open()
            .map_err(engine_error)?;
        let keyspaces = Keyspaces::open(&database, options).map_err(engine_error)?;
        pacing.start(keyspaces.main.path());
        // The caller acts on what was recovered, so no later start may drop it.
        journal.sync(&database).map_err(engine_error)?;
        sync_directory(dir).map_err(io_error)?;
        // fjall does not sync the names of the keyspaces that it creates.
        sync_directory(&dir.join("keyspaces")).map_err(io_error)?;
        keyspaces
            .migrate_keys(&database, &journal)
            .map_err(engine_error)?;
        // Journal replay has put its data back into the memtables.
        let recovered = database.write_buffer_size();
        let cleanup = DirCleanup {
            dir: dir.to_owned(),
            remove: AtomicBool::new(false),
        };
        Ok(Self {
            pinned: Mutex::default(),
            keyspaces,
            database,
            journal,
            memtable_bytes: options.memtable_bytes,
            writer: Mutex::new(Writer {
                unflushed: recovered,
                undo_keys: options.undo_keys,
            }),
            rotations: AtomicU64::new(0),
            merging: AtomicBool::new(false),
            merging_alone: AtomicBool::new(false),
            awaiting_flush: AtomicUsize::new(0),
            was_current: AtomicBool::new(false),
            cleanup,
        })
    }

    /// Sets whether the directory is removed when the last reference to the store is dropped.
    pub fn remove_when_unused(&self, remove: bool) {
        self.cleanup.remove.store(remove, Ordering::Relaxed);
    }

    pub fn is_removed(&self) -> bool {
        self.cleanup.remove.load(Ordering::Relaxed)
    }

    pub fn mark_current(&self) {
        self.was_current.store(true, Ordering::Relaxed);
    }

    /// Whether this store holds the current state, as opposed to an unfinished copy or a replaced state.
    pub fn is_current(&self) -> bool {
        self.was_current.load(Ordering::Relaxed) && !self.is_removed()
    }

    /// Removes the hint files in which version 0.2.0 summarized its tables. Opening the store must
    /// keep them: if this version cannot start because of a damaged table, 0.2.0 still can with them.
    pub fn remove_hints(&self) {
        for name in HINT_DIRECTORIES {
            // The directory usually does not exist.
            let _ = std::fs::remove_dir_all(self.cleanup.dir.join(name));
        }
    }

    /// Whether the next rotation should wait. During a full merge, the first flush makes a fjall
    /// worker requeue its request in a busy loop. While an image waits for a flush, a rotation would
    /// keep it from pinning its files.
    fn postpones_rotation(&self) -> bool {
        self.awaiting_flush.load(Ordering::Relaxed) > 0
            || self.merging_alone.load(Ordering::Relaxed)
    }

    /// The memtable size that triggers a rotation.
    fn memtables_max(&self) -> u64 {
        if self.postpones_rotation() {
            self.memtable_bytes * ENGINE_MERGE_MEMTABLE_FACTOR
        } else {
            self.memtable_bytes
        }
    }

    /// Deletes a key from the hot keyspace, wherever it belongs.
    pub fn remove_hot(&self, key: &[u8]) -> Result<(), EngineError> {
        let _writer = self.writer.lock();
        self.await_journal().map_err(engine_error)?;
        let mut batch = self.database.batch();
        batch.remove(&self.keyspaces.hot, key);
        self.journal
            .commit(&self.database, batch)
            .map_err(engine_error)
    }

    /// Rotates the memtables, so that everything written so far gets flushed.
    pub fn rotate_now(&self) -> Result<(), EngineError> {
        self.rotate_memtables(&mut self.writer.lock())
            .map_err(engine_error)?;
        // The caller needs the space of obsolete tables, so they are deleted before this returns.
        // That happens after the write lock is released, so writes continue.
        let _released = std::mem::take(&mut *self.pinned.lock());
        Ok(())
    }

    /// Call this before each write to the journal, because fjall may otherwise block it forever.
    fn await_journal(&self) -> fjall::Result<()> {
        self.await_capacity(&self.keyspaces.main)?;
        self.await_capacity(&self.keyspaces.hot)
    }

    /// Syncs the journal and seals both memtables for flushing.
    fn rotate_memtables(&self, writer: &mut Writer) -> fjall::Result<()> {
        self.journal.sync(&self.database)?;
        // Count first, in case only one of the two rotations succeeds.
        self.rotations.fetch_add(1, Ordering::Relaxed);
        self.keyspaces.main.rotate_memtable()?;
        self.keyspaces.hot.rotate_memtable()?;
        self.pinned.lock().replace(files_of(&self.keyspaces.main));
        self.merging_alone.store(false, Ordering::Relaxed);
        writer.unflushed = 0;
        Ok(())
    }

    /// Whether anything was written since the last rotation.
    pub fn has_unflushed_writes(&self) -> bool {
        self.writer.lock().unflushed > 0
    }

    /// Whether the disk has space for a flush. A failed flush makes every later write fail.
    pub fn can_flush(&self) -> bool {
        self.fits(self.writer.lock().unflushed + ENGINE_FLUSH_FREE_BYTES)
    }

    fn fits(&self, bytes: u64) -> bool {
        !self.disk().is_ok_and(|disk| disk.free_bytes < bytes)
    }

    /// Takes a snapshot and seals its data. Also returns the number of that rotation, or `None` if
    /// it failed or the disk is too full.
    pub fn snapshot_and_rotate(&self) -> (Snapshot, Option<u64>) {
        let mut writer = self.writer.lock();
        if writer.unflushed > 0 && !self.fits(writer.unflushed + ENGINE_IMAGE_FREE_BYTES) {
            return (self.database.snapshot(), None);
        }
        let snapshot = self.database.snapshot();
        // Skip the rotation if nothing was written: the last one already covers this snapshot, and
        // another image may depend on it.
        if writer.unflushed > 0
            && let Err(error) = self.rotate_memtables(&mut writer)
        {
            tracing::warn!(%error, "cannot rotate the memtables; new writes stay in memory until the resync ends");
            return (snapshot, None);
        }
        (snapshot, Some(self.rotations.load(Ordering::Relaxed)))
    }

    /// Calls `read` with rotations blocked, if `rotation` is still the latest, so that no newer
    /// data can be in a file. Otherwise returns `None`.
    pub fn if_latest_rotation<T>(&self, rotation: u64, read: impl FnOnce() -> T) -> Option<T> {
        let _blocked = self.writer.lock();
        (self.rotations.load(Ordering::Relaxed) == rotation).then(read)
    }

    pub fn range(&self, bounds: Bounds<'_>) -> PairIter<'static> {
        self.keyspaces.range(&self.database.snapshot(), bounds)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.database.snapshot().get(self.keyspaces.of(key), key);
        Ok(value.map_err(engine_error)?.as_ref().map(bytes_of))
    }

    pub fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        let changes = batch.changes.iter();
        let sizes = changes.map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
        let bytes: u64 = sizes
            .map(|size| size as u64 + ENGINE_CHANGE_OVERHEAD_BYTES)
            .sum();
        let mut writer = self.writer.lock();
        self.commit(&mut writer, batch).map_err(engine_error)?;
        if writer.unflushed % ENGINE_WRITEBACK_BYTES + bytes >= ENGINE_WRITEBACK_BYTES {
            self.journal.start_writeback();
        }
        writer.unflushed += bytes;
        if writer.unflushed >= self.memtables_max() {
            self.limit_hot_runs()?;
            self.rotate_memtables(&mut writer).map_err(engine_error)?;
        }
        Ok(())
    }

    fn commit(&self, writer: &mut Writer, batch: &Batch) -> fjall::Result<()> {
        // A fjall batch has a single sequence number, so it may contain each key only once.
        let mut seen = HashSet::with_capacity(batch.changes.len());
        let mut inner = self.database.batch();
        let mut deletes = false;
        for (key, value) in batch.changes.iter().rev() {
            if !seen.insert(key) {
                continue;
            }
            let keyspace = self.keyspaces.of(key);
            if let Some(value) = value {
                inner.insert(keyspace, &**key, &**value);
            } else {
                deletes |= !self.keyspaces.is_hot(key);
                inner.remove(keyspace, &**key);
            }
        }
        // fjall would replay an undo record once a merge has dropped all later changes. That takes a
        // deletion, so the first batch with one also cancels the undo records.
        if deletes {
            for key in std::mem::take(&mut writer.undo_keys) {
                inner.remove(&self.keyspaces.main, *key);
            }
        }
        self.await_journal()?;
        self.journal.commit(&self.database, inner)
    }

    /// Merges all tables of a keyspace. This is like `Keyspace::major_compact`, but with smaller
    /// output files, because reads and writes block while the last one is synced.
    pub fn merge(&self, keyspace: &Keyspace) -> Result<(), EngineError> {
        let snapshots = &self.database.supervisor.snapshot_tracker;
        keyspace
            .tree
            .major_compact(self.memtable_bytes, snapshots.get_seqno_safe_to_gc())
            .map_err(|error| engine_error(error.into()))
    }

    pub fn persist(&self) -> Result<(), EngineError> {
        self.journal.sync(&self.database).map_err(engine_error)
    }

    pub fn disk_bytes(&self) -> u64 {
        // Excludes the journals: they take up to about 150 MB whatever the state's size, and are
        // deleted automatically.
        let Keyspaces { main, hot, .. } = &self.keyspaces;
        let sorted = main.disk_space() + hot.disk_space();
        sorted + self.writer.lock().unflushed
    }

    /// Size and free space of the database's file system.
    pub fn disk(&self) -> io::Result<DiskSpace> {
        disk_space(&self.cleanup.dir)
    }
}

impl Drop for Store {
    /// Syncs the journal, so that a clean shutdown loses no write.
    fn drop(&mut self) {
        if !*self.cleanup.remove.get_mut()
            && let Err(error) = self.persist()
        {
            tracing::warn!(%error, "cannot store the latest changes; they will be replayed from the log");
        }
    }
}

#[cfg(test)]
mod tests;
