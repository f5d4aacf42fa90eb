//! The production engine, built on the fjall LSM tree. Writes are not synced on the write path.
//!
//! This module handles what fjall leaves to its user:
//! - Reads go through a snapshot, because plain reads can see a partly applied batch.
//! - Keys written once in ascending order need no compaction, because their SST files do not
//!   overlap. One frequently rewritten key would make every file overlap all later ones and cause
//!   repeated merges, so such hot keys get their own keyspace ([`FjallOptions::hot_keys_from`]).
//! - Flushed data must be entirely in the synced journal, or a power loss leaves one keyspace ahead
//!   of the other. fjall syncs before a flush but also flushes memtables sealed after that sync. So
//!   only this module rotates memtables: both together, after a sync, with writes blocked.
//! - fjall halts writes when its merges fall behind. See [`backlog`].
//! - Bulk writes skip fjall's journal. See [`bypass`].
//! - fjall silently truncates a corrupt sealed journal. See [`journals`].
//! - fjall deletes the data that a damaged manifest omits. See [`manifests`].
//! - fjall cannot tell a torn active journal from a corrupt one. See [`active_journal`].
//! - A directory is renamed before it is removed, because a partly removed one would open as a
//!   state with holes.
//! - A resync writes to a separate database. See [`resync`].
//! - A failed flush or merge makes every later write fail. See [`failure`].
//! - fjall cannot list keys without reading their values. See [`hints`].
//!
//! A write can block indefinitely if flushing is stuck, so another thread must be able to report
//! the stall.

mod active_journal;
mod backlog;
mod batches;
mod bypass;
mod failure;
mod hints;
mod image;
mod journals;
mod manifests;
mod obsolete;
mod pacing;
mod reclaim;
mod resync;
mod salvage;
mod scrub;
mod store;
mod unmarked;

use std::fs;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fjall::Snapshot;
use parking_lot::{Mutex, RwLock};

pub(super) use self::failure::WorkerFailure;
use super::{Batch, Engine, EngineError, EngineSnapshot, Pair, PairIter, Reclaimed, Summarize};
use crate::disk::sync_directory;
use crate::limits::{ENGINE_CACHE_BYTES, ENGINE_MEMTABLE_BYTES, ENGINE_WORKERS};
use crate::scrub::Scrubbable;

use image::Image;
use resync::Resync;
pub use salvage::{AfterBreak, Gap, Remains};
use store::Store;

const REMOVED_SUFFIX: &str = ".removed";

/// Memory and disk settings of the engine.
#[derive(Clone, Debug)]
pub struct FjallOptions {
    /// Block cache capacity in bytes. Only reads populate it.
    pub cache_bytes: u64,
    /// Memtable size in bytes at which writes are flushed to an SST file.
    pub memtable_bytes: u64,
    /// Number of flush and compaction threads; at least one.
    pub workers: usize,
    /// First key of the hot keyspace. Keys below it are written once in ascending order; keys from
    /// it on are rewritten often. If it changes, the next open moves the affected keys.
    pub hot_keys_from: Option<&'static [u8]>,
    /// The few hot keys that most batches overwrite, such as the applied position. A run of batches
    /// that only put these and keys below `hot_keys_from` skips the journal, so a killed process
    /// loses its unflushed part. Empty: every batch is journaled.
    pub position_keys: &'static [&'static [u8]],
    /// If set, tables of large values below `hot_keys_from` get hint files for [`Engine::summaries`].
    pub summarize: Option<Summarize>,
    /// Whether nothing could replace the data, so that the hints are used even after damage was found.
    pub is_only_copy: bool,
}

impl FjallOptions {
    /// The default options with [`FjallOptions::hot_keys_from`] set.
    #[must_use]
    pub fn with_hot_keys_from(from: &'static [u8]) -> Self {
        Self {
            hot_keys_from: Some(from),
            ..Self::default()
        }
    }
}

impl Default for FjallOptions {
    fn default() -> Self {
        Self {
            cache_bytes: ENGINE_CACHE_BYTES,
            memtable_bytes: ENGINE_MEMTABLE_BYTES,
            workers: ENGINE_WORKERS,
            hot_keys_from: None,
            position_keys: &[],
            summarize: None,
            is_only_copy: false,
        }
    }
}

/// An [`Engine`] backed by fjall.
pub struct FjallEngine {
    dir: PathBuf,
    options: FjallOptions,
    /// The database that serves reads and writes.
    current: RwLock<Arc<Store>>,
    /// The database that a resync is writing to replace `current`.
    resync: Mutex<Option<Resync>>,
}

impl std::fmt::Debug for FjallEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FjallEngine")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

fn engine_error(error: fjall::Error) -> EngineError {
    EngineError(Box::new(error))
}

fn io_error(error: io::Error) -> EngineError {
    EngineError(Box::new(error))
}

/// The I/O errors that corrupt data causes.
const CORRUPT_KINDS: [io::ErrorKind; 4] = [
    io::ErrorKind::InvalidData,
    io::ErrorKind::UnexpectedEof,
    io::ErrorKind::NotFound,
    // An invalid file offset.
    io::ErrorKind::InvalidInput,
];

/// Whether fjall failed on corrupt data. Excludes files written by a newer version and errors from
/// the operating system, which may be transient or fixable from outside.
pub(super) fn is_corruption(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    use fjall::{Error, LsmError};
    match error.downcast_ref::<Error>() {
        Some(Error::Io(error) | Error::Storage(LsmError::Io(error))) => {
            CORRUPT_KINDS.contains(&error.kind())
        }
        Some(Error::Storage(error)) => !matches!(error, LsmError::InvalidVersion(_)),
        Some(
            Error::JournalRecovery(_)
            | Error::Decompress(_)
            | Error::InvalidTrailer
            | Error::InvalidTag(_)
            | Error::Unrecoverable,
        ) => true,
        _ => (error.downcast_ref()).is_some_and(WorkerFailure::is_corruption),
    }
}

impl FjallEngine {
    /// Opens the engine in `dir`, creating it if it is missing.
    ///
    /// # Errors
    /// If the directory does not hold a readable engine. It may still be the only copy of most
    /// of its data.
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        failure::record_failures();
        finish_removal(dir).map_err(io_error)?;
        let (current, resync) = resync::open(dir, options)?;
        Ok(Self {
            dir: dir.to_owned(),
            options: options.clone(),
            current: RwLock::new(Arc::new(current)),
            resync: Mutex::new(resync),
        })
    }

    /// Whether `dir` holds an engine's database.
    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        matches!(resync::current(dir), Ok(Some(_)))
    }

    /// Atomically removes the engine in `dir`, which must not be open.
    ///
    /// # Errors
    /// If the file system fails. [`FjallEngine::open`] then sees either all of the data or none.
    pub fn destroy(dir: &Path) -> Result<(), EngineError> {
        finish_removal(dir).map_err(io_error)?;
        match fs::rename(dir, removal_path(dir)) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(io_error(error)),
        }
        if let Some(parent) = dir.parent() {
            sync_directory(parent).map_err(io_error)?;
        }
        finish_removal(dir).map_err(io_error)
    }

    /// Renames `dir` to `to`, replacing any engine there. Neither may be open.
    ///
    /// # Errors
    /// If the file system fails. `dir` is then unchanged.
    pub fn rename(dir: &Path, to: &Path) -> Result<(), EngineError> {
        Self::destroy(to)?;
        fs::rename(dir, to).map_err(io_error)?;
        to.parent().map_or(Ok(()), sync_directory).map_err(io_error)
    }

    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.current.read())
    }
}

/// Syncs `dir` and the directories below it, none of which may be removed meanwhile.
fn sync_directories(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            sync_directories(&entry.path())?;
        }
    }
    sync_directory(dir)
}

fn removal_path(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(REMOVED_SUFFIX);
    PathBuf::from(name)
}

fn finish_removal(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(removal_path(dir)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn read<'a>(store: Arc<Store>, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'a> {
    let snapshot = store.database.snapshot();
    let pairs = store.keyspaces.range(&snapshot, (from, to));
    keeping(store, pairs)
}

/// Keeps `store`, and so its files, alive for as long as the iterator exists.
fn keeping(store: Arc<Store>, pairs: PairIter<'_>) -> PairIter<'_> {
    Box::new(pairs.inspect(move |_| {
        let _keep_alive = &store;
    }))
}

impl Engine for FjallEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let store = self.store();
        store.get(key).inspect_err(|error| {
            if error.is_corruption() {
                store.discard_hints();
            }
        })
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        read(self.store(), from, to)
    }

    fn summaries(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        let store = self.store();
        match store.summaries((from, to)) {
            Some(pairs) => keeping(store, pairs),
            None => read(store, from, to),
        }
    }

    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        let store = self.store();
        store.keyspaces.last(&store.database.snapshot(), (from, to))
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let store = self.store();
        store.write(&batch).map_err(|it| store.write_failed(it))
    }

    fn persist(&self) -> Result<(), EngineError> {
        let store = self.store();
        store.persist().map_err(|it| store.write_failed(it))
    }

    fn is_backlogged(&self) -> bool {
        self.store().is_backlogged()
    }

    fn durable_position(&self, key: &[u8]) -> Option<Bytes> {
        self.store().durable_position(key)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        let store = self.store();
        Box::new(FjallSnapshot {
            snapshot: store.database.snapshot(),
            store,
        })
    }

    fn image(&self) -> Box<dyn EngineSnapshot> {
        Box::new(Image::of(self.store()))
    }

    fn files(&self) -> Option<Box<dyn Scrubbable>> {
        Some(Box::new(scrub::Tables(self.store())))
    }

    fn begin_resync(&self) -> Result<(), EngineError> {
        self.start_resync_store()
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.write_resync_store(&batch)
    }

    fn resync_range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        match self.resync_store() {
            Some(store) => read(store, from, to),
            None => Box::new(std::iter::empty()),
        }
    }

    fn abort_resync(&self) {
        self.remove_resync_store();
    }

    fn discard_current(&self) {
        if let Some(store) = self.resync_store() {
            self.replace(store);
        }
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        self.commit_resync_store()
    }

    fn disk_bytes(&self) -> u64 {
        self.store().disk_bytes()
    }

    fn free_bytes(&self) -> u64 {
        let disk = self.store().disk();
        disk.map_or(u64::MAX, |disk| disk.free_bytes)
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.store().merge_all()
    }
}

/// Field order matters: the snapshot must be dropped before the store.
struct FjallSnapshot {
    snapshot: Snapshot,
    store: Arc<Store>,
}

impl EngineSnapshot for FjallSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.store.keyspaces.range(&self.snapshot, (from, to))
    }
}
