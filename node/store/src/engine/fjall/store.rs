//! One fjall database in its own directory.

use std::collections::HashSet;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fjall::{Database, Guard, Keyspace, KeyspaceCreateOptions, Readable, Snapshot, UserValue};
use parking_lot::Mutex;

use super::active_journal::ActiveJournal;
use super::obsolete::{PinnedTables, files_of};
use super::pacing::Pacing;
use super::{cache, journals, manifests};
use crate::disk::{DiskSpace, create_directory, disk_space, sync_directory};
use crate::engine::directory;
use crate::engine::error::{EngineError, engine_error, io_error};
use crate::engine::interface::{Batch, Bounds, Pair, PairIter, is_empty_range};
use crate::engine::options::{FjallOptions, open_files_max};
use crate::limits::{ENGINE_CHANGE_OVERHEAD_BYTES, ENGINE_WORKERS, ENGINE_WRITEBACK_BYTES};

const KEYSPACE: &str = "state";
/// The keyspace of the hot keys, under its on-disk name.
const KEYSPACE_HOT: &str = "apart";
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

    pub fn of(&self, key: &[u8]) -> &Keyspace {
        if self.hot_keys_from.is_some_and(|from| key >= from) {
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
    /// because they are an undo record. Version 0.2.0 journaled such an old value of a hot key in the main
    /// keyspace, where fjall replays it unless a table holds a later change.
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

    pub fn range<'a>(&self, snapshot: &Snapshot, (from, to): Bounds<'_>) -> PairIter<'a> {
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
        (from, to): Bounds<'_>,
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

/// An open database.
pub(in crate::engine) struct Store {
    pinned: Mutex<PinnedTables>,
    pub keyspaces: Keyspaces,
    pub database: Database,
    journal: ActiveJournal,
    pub memtable_bytes: u64,
    /// The write lock. It holds the number of bytes in the active memtables.
    unflushed: Mutex<u64>,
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
        let database = cache::builder(dir, options.cache_bytes)
            .with_compaction_filter_factories(Arc::new(move |name| {
                (name == KEYSPACE).then(|| filter.clone() as _)
            }))
            // Journals are deleted once their data is flushed, and both keyspaces flush together.
            .max_journaling_size(UNLIMITED_BYTES)
            .max_cached_files(Some(open_files_max()))
            .worker_threads(ENGINE_WORKERS)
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
            unflushed: Mutex::new(recovered),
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

    /// Call this before each write to the journal, because fjall may otherwise block it forever.
    fn await_journal(&self) -> fjall::Result<()> {
        self.await_capacity(&self.keyspaces.main)?;
        self.await_capacity(&self.keyspaces.hot)
    }

    /// Syncs the journal and seals both memtables for flushing.
    fn rotate_memtables(&self, unflushed: &mut u64) -> fjall::Result<()> {
        self.journal.sync(&self.database)?;
        self.keyspaces.main.rotate_memtable()?;
        self.keyspaces.hot.rotate_memtable()?;
        self.pinned.lock().replace(files_of(&self.keyspaces.main));
        *unflushed = 0;
        Ok(())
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
        let mut unflushed = self.unflushed.lock();
        self.commit(batch).map_err(engine_error)?;
        if *unflushed % ENGINE_WRITEBACK_BYTES + bytes >= ENGINE_WRITEBACK_BYTES {
            self.journal.start_writeback();
        }
        *unflushed += bytes;
        if *unflushed >= self.memtable_bytes {
            self.rotate_memtables(&mut unflushed)
                .map_err(engine_error)?;
        }
        Ok(())
    }

    fn commit(&self, batch: &Batch) -> fjall::Result<()> {
        // A fjall batch has a single sequence number, so it may contain each key only once.
        let mut seen = HashSet::with_capacity(batch.changes.len());
        let newest_first = batch.changes.iter().rev();
        let changes: Vec<_> = newest_first.filter(|(key, _)| seen.insert(key)).collect();
        let mut inner = self.database.batch();
        // The order is kept, because readers may see the first part of a batch before the rest.
        for (key, value) in changes.into_iter().rev() {
            let keyspace = self.keyspaces.of(key);
            if let Some(value) = value {
                inner.insert(keyspace, &**key, &**value);
            } else {
                inner.remove(keyspace, &**key);
            }
        }
        self.await_journal()?;
        self.journal.commit(&self.database, inner)
    }

    pub fn persist(&self) -> Result<(), EngineError> {
        self.journal.sync(&self.database).map_err(engine_error)
    }

    pub fn disk_bytes(&self) -> u64 {
        // Excludes the journals: they take up to about 150 MB whatever the state's size, and are
        // deleted automatically.
        let Keyspaces { main, hot, .. } = &self.keyspaces;
        let sorted = main.disk_space() + hot.disk_space();
        sorted + *self.unflushed.lock()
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
