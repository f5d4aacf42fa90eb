//! The production engine. Writes are not synced on the write path.
//!
//! Its [`database`] keeps the records either in [segments](super::segments) or in the tables of the
//! fjall LSM tree, and the other keys always in fjall. This module handles what fjall leaves to its
//! user; `docs/dev/engine.md` lists what that assumes.
//! - Reads go through a snapshot, because plain reads can see a partly applied batch.
//! - Keys written once in ascending order need no compaction, because their SST files do not
//!   overlap. One frequently rewritten key would make every file overlap all later ones and cause
//!   repeated merges, so such hot keys get their own keyspace ([`FjallOptions::hot_keys_from`]).
//! - Flushed data must be entirely in the synced journal, or a power loss leaves one keyspace ahead
//!   of the other. fjall syncs before a flush but also flushes memtables sealed after that sync. So
//!   only this module rotates memtables: both together, after a sync, with writes blocked.
//! - fjall halts writes when its merges fall behind. See [`backlog`].
//! - fjall silently truncates a corrupt sealed journal. See [`journals`].
//! - fjall deletes the data that a damaged manifest omits. See [`manifests`].
//! - fjall cannot tell a torn active journal from a corrupt one. See [`active_journal`].
//! - A directory is renamed before it is removed, because a partly removed one would open as a
//!   state with holes.
//! - A resync writes to a separate database. See [`resync`].
//! - A failed flush or merge makes every later write fail. See [`failure`].
//!
//! A write can block indefinitely if flushing is stuck, so another thread must be able to report
//! the stall.

mod active_journal;
mod backlog;
mod batches;
mod convert;
mod database;
mod failure;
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
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

pub(super) use self::failure::WorkerFailure;
use super::{Batch, Engine, EngineError, EngineSnapshot, Pair, PairIter, Reclaimed, Summarize};
use crate::disk::sync_directory;
use crate::limits::{
    ENGINE_CACHE_BYTES, ENGINE_MEMTABLE_BYTES, ENGINE_WORKERS, RECORD_SEGMENT_BYTES,
};
use crate::scrub::Scrubbable;

use convert::Conversion;
use database::Database;
pub(super) use database::TablesSnapshot;
use resync::Resync;
pub use salvage::{AfterBreak, Gap, Remains};
pub(super) use salvage::{read_at, read_file};
pub(super) use store::{Bounds, Store, open_files_max};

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
    /// The hot keys of which a journal of version 0.2.0 may have an undo record: an old value in the
    /// main keyspace, which a start moves over the new one unless a table has a later change.
    pub undo_keys: &'static [&'static [u8]],
    /// Size in bytes at which a segment is sealed.
    pub segment_bytes: u64,
    /// If set, segments of large values get summaries for [`Engine::summaries`].
    pub summarize: Option<Summarize>,
    /// Is called with damage that a background collection finds in the current contents.
    pub on_damage: Option<DamageHook>,
}

/// See [`FjallOptions::on_damage`].
#[derive(Clone)]
pub struct DamageHook(pub Arc<dyn Fn(&EngineError) + Send + Sync>);

impl std::fmt::Debug for DamageHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DamageHook")
    }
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
            undo_keys: &[],
            segment_bytes: RECORD_SEGMENT_BYTES,
            summarize: None,
            on_damage: None,
        }
    }
}

/// An [`Engine`] backed by fjall.
pub struct FjallEngine {
    dir: PathBuf,
    options: FjallOptions,
    /// The database that a resync is writing to replace `current`. Locked first.
    resync: Mutex<Option<Resync>>,
    /// Held during each write.
    conversion: Mutex<Conversion>,
    /// The database that serves reads and writes.
    current: RwLock<Database>,
    /// Whether new databases get segments.
    uses_segments: AtomicBool,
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

pub(super) fn io_error(error: io::Error) -> EngineError {
    EngineError(Box::new(error))
}

/// The I/O errors that corrupt data causes.
pub(super) const CORRUPT_KINDS: [io::ErrorKind; 4] = [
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
            resync: Mutex::new(resync),
            conversion: Mutex::default(),
            uses_segments: AtomicBool::new(current.segments.is_some()),
            current: RwLock::new(current),
        })
    }

    /// Whether `dir` holds an engine's database.
    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        matches!(resync::current(dir), Ok(Some(_)))
    }

    /// Whether the engine in `dir` keeps its records in segments.
    #[must_use]
    pub fn has_segments(dir: &Path) -> bool {
        let current = resync::current(dir).ok().flatten();
        current.is_some_and(|number| database::has_segments(&dir.join(number.to_string())))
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

    fn database(&self) -> Database {
        self.current.read().clone()
    }

    fn store(&self) -> Arc<Store> {
        self.database().store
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

impl Engine for FjallEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.database().get(key)
    }

    fn value_bytes(&self, key: &[u8]) -> Result<Option<usize>, EngineError> {
        self.database().value_bytes(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.database().range((from, to), false)
    }

    fn summaries(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.database().range((from, to), true)
    }

    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        self.database().last((from, to))
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let mut conversion = self.conversion.lock();
        conversion.note(&batch)?;
        let written = self.database().write(batch);
        written.inspect_err(|_| conversion.cancel())
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.database().persist()
    }

    fn is_backlogged(&self) -> bool {
        let Database { segments, store } = self.database();
        segments.is_none() && store.is_backlogged()
    }

    fn durable_position(&self, key: &[u8]) -> Option<Bytes> {
        self.database().segments?.durable_position(key)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        self.database().snapshot()
    }

    fn image(&self) -> Box<dyn EngineSnapshot> {
        self.database().image()
    }

    fn files(&self) -> Option<Box<dyn Scrubbable>> {
        Some(self.database().files())
    }

    fn begin_resync(&self) -> Result<(), EngineError> {
        self.start_resync_store()
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.write_resync_store(batch)
    }

    fn resync_range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        match self.resync_store() {
            Some(database) => database.range((from, to), false),
            None => Box::new(std::iter::empty()),
        }
    }

    fn abort_resync(&self) {
        self.remove_resync_store();
    }

    fn discard_current(&self) {
        if let Some(database) = self.resync_store() {
            self.replace(database);
        }
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        self.commit_resync_store()
    }

    fn disk_bytes(&self) -> u64 {
        self.database().disk_bytes()
    }

    fn retained_bytes(&self) -> Option<u64> {
        Some(self.database().segments?.retained_bytes())
    }

    fn free_bytes(&self) -> u64 {
        let disk = self.store().disk();
        disk.map_or(u64::MAX, |disk| disk.free_bytes)
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.database().reclaim()
    }

    fn use_segments(&self) -> bool {
        self.uses_segments.store(true, Ordering::Relaxed);
        self.database().segments.is_none()
    }

    fn convert(&self) -> Result<Reclaimed, EngineError> {
        self.convert_current()
    }
}
