//! One database of the library, in a directory of its own.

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

use super::{FjallEngine, FjallOptions, failed, failed_io, journals};
use crate::disk::{DiskSpace, disk_space, make_directory};
use crate::engine::{Batch, EngineError, Pair, PairIter, is_empty_range};
use crate::limits::{
    ENGINE_CHANGE_OVERHEAD_BYTES, ENGINE_FILES_MAX, ENGINE_FLUSH_LOOK_MS,
    ENGINE_MEMTABLES_WHILE_MERGING, ENGINE_SEALED_MAX,
};

const KEYSPACE: &str = "state";
const KEYSPACE_APART: &str = "apart";
/// A limit that the library never meets.
const NEVER_BYTES: u64 = u64::MAX;

pub(super) fn bytes_of(value: &UserValue) -> Bytes {
    Bytes::copy_from_slice(value)
}

fn pair_of(guard: Guard) -> Result<Pair, EngineError> {
    let (key, value) = guard.into_inner().map_err(failed)?;
    Ok((bytes_of(&key), bytes_of(&value)))
}

/// How every keyspace is used.
fn shape() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(NEVER_BYTES)
        .manual_journal_persist(true)
}

/// Where keys lie.
#[derive(Clone)]
pub(super) struct Keyspaces {
    /// Keys below `apart_from`.
    pub main: Keyspace,
    /// The others.
    pub apart: Keyspace,
    apart_from: Option<&'static [u8]>,
}

impl Keyspaces {
    fn open(database: &Database, options: &FjallOptions) -> fjall::Result<Self> {
        Ok(Self {
            main: database.keyspace(KEYSPACE, shape)?,
            apart: database.keyspace(KEYSPACE_APART, shape)?,
            apart_from: options.apart_from,
        })
    }

    fn of(&self, key: &[u8]) -> &Keyspace {
        match self.apart_from {
            Some(from) if key >= from => &self.apart,
            _ => &self.main,
        }
    }

    /// Moves what lies where it no longer belongs, all of it or nothing.
    fn sort_out(&self, database: &Database) -> fjall::Result<()> {
        let nothing = (Bound::Excluded(&[][..]), Bound::Included(&[][..]));
        let (in_main, in_apart) = match self.apart_from {
            Some(from) => (
                (Bound::Included(from), Bound::Unbounded),
                (Bound::Unbounded, Bound::Excluded(from)),
            ),
            None => (nothing, (Bound::Unbounded, Bound::Unbounded)),
        };
        let snapshot = database.snapshot();
        let mut batch = database.batch();
        let moves = [
            (&self.main, in_main, &self.apart),
            (&self.apart, in_apart, &self.main),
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
        // Every key of the one is below every key of the other.
        Box::new(of(&self.main).chain(of(&self.apart)).map(pair_of))
    }
}

/// What to do with the directory once nobody uses the database any more.
struct Remains {
    dir: PathBuf,
    go: AtomicBool,
}

impl Drop for Remains {
    fn drop(&mut self) {
        if !*self.go.get_mut() {
            return;
        }
        if let Err(error) = FjallEngine::destroy(&self.dir) {
            tracing::warn!(%error, "what was replaced of the state is removed at the next start");
        }
    }
}

/// An open database.
pub(super) struct Store {
    pub keyspaces: Keyspaces,
    pub database: Database,
    pub memtable_bytes: u64,
    /// Bytes in the memtables; held while something is written.
    unflushed: Mutex<u64>,
    /// How often memtables were closed; changes only while `unflushed` is held.
    closings: AtomicU64,
    /// All is being merged.
    pub merging: AtomicBool,
    /// Images that wait until what they see is flushed.
    pub settling: AtomicUsize,
    /// Dropped behind the database: it is closed by then.
    remains: Remains,
}

impl Store {
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        make_directory(dir).map_err(failed_io)?;
        journals::witness(dir).map_err(failed_io)?;
        let database = Database::builder(dir)
            .cache_size(options.cache_bytes)
            // Journals go when what they hold is flushed, which both keyspaces are together.
            .max_journaling_size(NEVER_BYTES)
            .max_cached_files(Some(ENGINE_FILES_MAX))
            .worker_threads(options.workers)
            .manual_journal_persist(true)
            .open()
            .map_err(failed)?;
        journals::verify(dir).map_err(|error| failed(error.into()))?;
        let keyspaces = Keyspaces::open(&database, options).map_err(failed)?;
        keyspaces.sort_out(&database).map_err(failed)?;
        // What the journal gave back is in the memtables again.
        let recovered = database.write_buffer_size();
        let remains = Remains {
            dir: dir.to_owned(),
            go: AtomicBool::new(false),
        };
        Ok(Self {
            keyspaces,
            database,
            memtable_bytes: options.memtable_bytes,
            unflushed: Mutex::new(recovered),
            closings: AtomicU64::new(0),
            merging: AtomicBool::new(false),
            settling: AtomicUsize::new(0),
            remains,
        })
    }

    /// Has the directory removed when the last who uses the database has gone.
    pub fn remove_when_unused(&self) {
        self.remains.go.store(true, Ordering::Relaxed);
    }

    /// What the memtables may hold. A flush while all is merged would have one of the library's threads
    /// pass a request round in a loop until that ends, so there are fewer; and so while an image settles, which the next
    /// closing ends.
    fn memtables_max(&self) -> u64 {
        let settling = self.settling.load(Ordering::Relaxed) > 0;
        if settling || self.merging.load(Ordering::Relaxed) {
            self.memtable_bytes * ENGINE_MEMTABLES_WHILE_MERGING
        } else {
            self.memtable_bytes
        }
    }

    /// Has everything written so far flushed.
    pub fn close_now(&self) -> Result<(), EngineError> {
        let mut unflushed = self.unflushed.lock();
        self.close_memtables().map_err(failed)?;
        *unflushed = 0;
        Ok(())
    }

    /// Closes the memtables, so that they are flushed. Nobody may write meanwhile.
    fn close_memtables(&self) -> fjall::Result<()> {
        self.database.persist(PersistMode::SyncAll)?;
        // Also when it fails half way.
        self.closings.fetch_add(1, Ordering::Relaxed);
        self.keyspaces.main.rotate_memtable()?;
        self.keyspaces.apart.rotate_memtable()?;
        Ok(())
    }

    /// Whether anything was written since the last closing.
    pub fn is_unflushed(&self) -> bool {
        *self.unflushed.lock() > 0
    }

    /// A snapshot, and the number of the closing behind all that it sees; none when that failed.
    pub fn closed_snapshot(&self) -> (Snapshot, Option<u64>) {
        let mut unflushed = self.unflushed.lock();
        let snapshot = self.database.snapshot();
        // Another image may settle by the last closing, which lies behind all that this one sees too.
        if *unflushed > 0 {
            if let Err(error) = self.close_memtables() {
                tracing::warn!(%error, "what is written while a node is filled stays in memory");
                return (snapshot, None);
            }
            *unflushed = 0;
        }
        (snapshot, Some(self.closings.load(Ordering::Relaxed)))
    }

    /// What `look` sees while nothing newer than the closing of this number can be in a file; none: it can.
    pub fn before_next_closing<T>(&self, closing: u64, look: impl FnOnce() -> T) -> Option<T> {
        let _nobody_closes = self.unflushed.lock();
        (self.closings.load(Ordering::Relaxed) == closing).then(look)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.database.snapshot().get(self.keyspaces.of(key), key);
        Ok(value.map_err(failed)?.as_ref().map(bytes_of))
    }

    pub fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        // A batch of the library has one sequence number, so it may name each key only once.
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
            outcome = self.close_memtables();
            *unflushed = 0;
        }
        drop(unflushed);
        outcome.map_err(failed)
    }

    /// Waits while many memtables are to be flushed. The library would too, without end, also for those whose flush has
    /// failed for want of space: that is seen here.
    fn await_flushes(&self) -> fjall::Result<()> {
        let Keyspaces { main, apart, .. } = &self.keyspaces;
        let many = |it: &Keyspace| it.sealed_memtable_count() >= ENGINE_SEALED_MAX;
        while many(main) || many(apart) {
            self.database.persist(PersistMode::Buffer)?;
            sleep(Duration::from_millis(ENGINE_FLUSH_LOOK_MS));
        }
        Ok(())
    }

    pub fn persist(&self) -> Result<(), EngineError> {
        self.database.persist(PersistMode::SyncAll).map_err(failed)
    }

    pub fn disk_bytes(&self) -> u64 {
        // Without the journals: they take up to some 150 MB however small the state is, and go by themselves.
        let Keyspaces { main, apart, .. } = &self.keyspaces;
        let sorted = main.disk_space() + apart.disk_space();
        sorted + *self.unflushed.lock()
    }

    /// The disk that it is on.
    pub fn disk(&self) -> io::Result<DiskSpace> {
        disk_space(&self.remains.dir)
    }
}
