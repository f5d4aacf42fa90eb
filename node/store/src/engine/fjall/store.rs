//! One fjall database in its own directory.

use std::collections::HashSet;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use fjall::{
    Database, Guard, Keyspace, KeyspaceCreateOptions, PersistMode, Readable, Snapshot, UserValue,
};
use parking_lot::Mutex;

use super::{FjallEngine, FjallOptions, engine_error, io_error, journals};
use crate::disk::{DiskSpace, create_directory, disk_space};
use crate::engine::{Batch, EngineError, Pair, PairIter, is_empty_range};
use crate::limits::{
    ENGINE_CHANGE_OVERHEAD_BYTES, ENGINE_FILES_MAX, ENGINE_FLUSH_POLL_MS,
    ENGINE_MERGE_MEMTABLE_FACTOR, ENGINE_SEALED_MAX,
};

const KEYSPACE: &str = "state";
/// The keyspace of the hot keys, under its on-disk name.
const KEYSPACE_HOT: &str = "apart";
/// Disables a size limit in fjall.
const UNLIMITED_BYTES: u64 = u64::MAX;

pub(super) fn bytes_of(value: &UserValue) -> Bytes {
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
pub(super) struct Keyspaces {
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

    fn of(&self, key: &[u8]) -> &Keyspace {
        match self.hot_keys_from {
            Some(from) if key >= from => &self.hot,
            _ => &self.main,
        }
    }

    /// Atomically moves keys that are in the wrong keyspace because `hot_keys_from` changed.
    fn migrate_keys(&self, database: &Database) -> fjall::Result<()> {
        let nothing = (Bound::Excluded(&[][..]), Bound::Included(&[][..]));
        let (in_main, in_apart) = match self.hot_keys_from {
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
            (&self.hot, in_apart, &self.main),
        ];
        for (from, keys, to) in moves {
            if is_empty_range(keys.0, keys.1) {
                continue;
            }
            for guard in snapshot.range::<&[u8], _>(from, keys) {
                let (key, value) = guard.into_inner()?;
                batch.insert(to, key.clone(), value);
                batch.remove(from, key);
            }
        }
        batch.commit()
    }

    pub fn range<'a>(
        &self,
        snapshot: &Snapshot,
        (from, to): (Bound<&[u8]>, Bound<&[u8]>),
    ) -> PairIter<'a> {
        if is_empty_range(from, to) {
            return Box::new(std::iter::empty());
        }
        let of = |keyspace| snapshot.range::<&[u8], _>(keyspace, (from, to));
        // Every key in the main keyspace sorts before every hot key.
        Box::new(of(&self.main).chain(of(&self.hot)).map(pair_of))
    }

    pub fn last(
        &self,
        snapshot: &Snapshot,
        (from, to): (Bound<&[u8]>, Bound<&[u8]>),
    ) -> Result<Option<Pair>, EngineError> {
        if is_empty_range(from, to) {
            return Ok(None);
        }
        let of = |keyspace| snapshot.range::<&[u8], _>(keyspace, (from, to)).next_back();
        let reaches_main = match (from, self.hot_keys_from) {
            (Bound::Included(from) | Bound::Excluded(from), Some(hot)) => from < hot,
            _ => true,
        };
        let last = of(&self.hot).or_else(|| reaches_main.then(|| of(&self.main)).flatten());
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
        if let Err(error) = FjallEngine::destroy(&self.dir) {
            tracing::warn!(%error, "cannot remove the replaced state; it will be removed at the next start");
        }
    }
}

/// An open database.
pub(super) struct Store {
    pub keyspaces: Keyspaces,
    pub database: Database,
    pub memtable_bytes: u64,
    /// Bytes in the active memtables. Also serves as the write lock.
    unflushed: Mutex<u64>,
    /// Number of memtable rotations. Changes only while `unflushed` is locked.
    rotations: AtomicU64,
    /// Whether a full merge is running.
    pub merging: AtomicBool,
    /// Number of images waiting for their data to be flushed.
    pub awaiting_flush: AtomicUsize,
    /// Declared last, so that the database is closed before its directory is removed.
    cleanup: DirCleanup,
}

impl Store {
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        create_directory(dir).map_err(io_error)?;
        journals::record_lengths(dir).map_err(io_error)?;
        let database = Database::builder(dir)
            .cache_size(options.cache_bytes)
            // Journals are deleted once their data is flushed, and both keyspaces flush together.
            .max_journaling_size(UNLIMITED_BYTES)
            .max_cached_files(Some(ENGINE_FILES_MAX))
            .worker_threads(options.workers)
            .manual_journal_persist(true)
            .open()
            .map_err(engine_error)?;
        journals::verify(dir).map_err(|error| engine_error(error.into()))?;
        let keyspaces = Keyspaces::open(&database, options).map_err(engine_error)?;
        keyspaces.migrate_keys(&database).map_err(engine_error)?;
        // Journal replay has put its data back into the memtables.
        let recovered = database.write_buffer_size();
        let cleanup = DirCleanup {
            dir: dir.to_owned(),
            remove: AtomicBool::new(false),
        };
        Ok(Self {
            keyspaces,
            database,
            memtable_bytes: options.memtable_bytes,
            unflushed: Mutex::new(recovered),
            rotations: AtomicU64::new(0),
            merging: AtomicBool::new(false),
            awaiting_flush: AtomicUsize::new(0),
            cleanup,
        })
    }

    /// Schedules the directory for removal when the last reference to the store is dropped.
    pub fn remove_when_unused(&self) {
        self.cleanup.remove.store(true, Ordering::Relaxed);
    }

    /// The memtable size that triggers a rotation. It is raised during a full merge, when a flush
    /// would make a fjall worker requeue its request in a busy loop, and while an image waits for a
    /// flush, when a rotation would keep it from pinning its files.
    fn memtables_max(&self) -> u64 {
        let awaiting_flush = self.awaiting_flush.load(Ordering::Relaxed) > 0;
        if awaiting_flush || self.merging.load(Ordering::Relaxed) {
            self.memtable_bytes * ENGINE_MERGE_MEMTABLE_FACTOR
        } else {
            self.memtable_bytes
        }
    }

    /// Rotates the memtables, so that everything written so far gets flushed.
    pub fn rotate_now(&self) -> Result<(), EngineError> {
        let mut unflushed = self.unflushed.lock();
        self.rotate_memtables().map_err(engine_error)?;
        *unflushed = 0;
        Ok(())
    }

    /// Syncs the journal and seals both memtables for flushing. The caller must block writes.
    fn rotate_memtables(&self) -> fjall::Result<()> {
        self.database.persist(PersistMode::SyncAll)?;
        // Count first, in case only one of the two rotations succeeds.
        self.rotations.fetch_add(1, Ordering::Relaxed);
        self.keyspaces.main.rotate_memtable()?;
        self.keyspaces.hot.rotate_memtable()?;
        Ok(())
    }

    /// Whether anything was written since the last rotation.
    pub fn has_unflushed_writes(&self) -> bool {
        *self.unflushed.lock() > 0
    }

    /// Takes a snapshot and seals its data. Also returns the number of that rotation, or `None` if
    /// it failed.
    pub fn snapshot_and_rotate(&self) -> (Snapshot, Option<u64>) {
        let mut unflushed = self.unflushed.lock();
        let snapshot = self.database.snapshot();
        // Skip the rotation if nothing was written: the last one already covers this snapshot, and
        // another image may depend on it.
        if *unflushed > 0 {
            if let Err(error) = self.rotate_memtables() {
                tracing::warn!(%error, "cannot rotate the memtables; new writes stay in memory until the resync ends");
                return (snapshot, None);
            }
            *unflushed = 0;
        }
        (snapshot, Some(self.rotations.load(Ordering::Relaxed)))
    }

    /// Calls `read` with rotations blocked, if `rotation` is still the latest, so that no newer
    /// data can be in a file. Otherwise returns `None`.
    pub fn if_latest_rotation<T>(&self, rotation: u64, read: impl FnOnce() -> T) -> Option<T> {
        let _rotations_blocked = self.unflushed.lock();
        (self.rotations.load(Ordering::Relaxed) == rotation).then(read)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.database.snapshot().get(self.keyspaces.of(key), key);
        Ok(value.map_err(engine_error)?.as_ref().map(bytes_of))
    }

    pub fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        // A fjall batch has a single sequence number, so it may contain each key only once.
        let mut seen = HashSet::with_capacity(batch.changes.len());
        let mut inner = self.database.batch();
        let mut bytes = 0;
        for (key, value) in batch.changes.iter().rev() {
            if !seen.insert(key) {
                continue;
            }
            let value_bytes = value.as_ref().map_or(0, Bytes::len);
            bytes += (key.len() + value_bytes) as u64 + ENGINE_CHANGE_OVERHEAD_BYTES;
            let keyspace = self.keyspaces.of(key);
            match value {
                Some(value) => inner.insert(keyspace, &**key, &**value),
                None => inner.remove(keyspace, &**key),
            }
        }
        let mut unflushed = self.unflushed.lock();
        *unflushed += bytes;
        let mut outcome = self.await_flushes().and_then(|()| inner.commit());
        if outcome.is_ok() && *unflushed >= self.memtables_max() {
            outcome = self.rotate_memtables();
            *unflushed = 0;
        }
        drop(unflushed);
        outcome.map_err(engine_error)
    }

    /// Waits while too many memtables await flushing. fjall would stall too, but forever if a flush
    /// failed on a full disk; the `persist` call here reports that error.
    fn await_flushes(&self) -> fjall::Result<()> {
        let Keyspaces { main, hot, .. } = &self.keyspaces;
        let stalled = |it: &Keyspace| it.sealed_memtable_count() >= ENGINE_SEALED_MAX;
        while stalled(main) || stalled(hot) {
            self.database.persist(PersistMode::Buffer)?;
            sleep(Duration::from_millis(ENGINE_FLUSH_POLL_MS));
        }
        Ok(())
    }

    pub fn persist(&self) -> Result<(), EngineError> {
        self.database
            .persist(PersistMode::SyncAll)
            .map_err(engine_error)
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
