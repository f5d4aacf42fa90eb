//! The engine of the product: fjall, never synced on the way of a write.
//!
//! What is taken care of here, because the library leaves it to its user:
//! - Reads go through a snapshot: plain reads of the library see a batch that is half applied.
//! - Keys that are written in ascending order, once, need no compaction: their sorted files follow one
//!   another. A single key that is written over and over beside them makes every file overlap all
//!   later ones, and everything is then merged again and again. So such keys lie in a keyspace of their
//!   own ([`FjallOptions::apart_from`]).
//! - What is flushed must be in the synced journal as a whole, or a power loss leaves one keyspace ahead
//!   of the other. The library syncs before a flush, but flushes also what was closed since then. So
//!   memtables are closed here only, both at once, behind a sync and while nobody writes.
//! - Damage in a sealed journal is cut off without a word: see [`journals`].
//! - Removal is a rename first: a directory that is half removed would open as a state with holes.
//! - What takes the place of all there is lies in a database of its own: see [`resync`].
//!
//! A write can be halted without end when flushing gets stuck. Whoever calls must not be the only one who
//! could tell of it.
//!
//! This module never decides when to persist.

mod image;
mod journals;
mod reclaim;
mod resync;
mod store;

use std::fs;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fjall::Snapshot;
use parking_lot::{Mutex, RwLock};

use super::{Batch, Engine, EngineError, EngineSnapshot, PairIter, Reclaimed};
use crate::disk::sync_directory;
use crate::limits::{ENGINE_CACHE_BYTES, ENGINE_MEMTABLE_BYTES, ENGINE_WORKERS};

use image::Image;
use resync::Filling;
use store::Store;

const DOOMED_SUFFIX: &str = ".removed";

/// How the engine uses memory and disk.
#[derive(Clone, Debug)]
pub struct FjallOptions {
    /// Blocks kept in memory, in bytes; filled by reads only.
    pub cache_bytes: u64,
    /// Recent writes kept in memory before they go to a sorted file, in bytes.
    pub memtable_bytes: u64,
    /// Threads that flush and compact; at least one.
    pub workers: usize,
    /// Keys from here on lie apart: those below are written once and ascending, those above again and
    /// again. Changes of it are taken in by the next opening.
    pub apart_from: Option<&'static [u8]>,
}

impl FjallOptions {
    /// As [`FjallOptions::apart_from`] says, the rest as the product has it.
    #[must_use]
    pub fn with_hot_keys_from(from: &'static [u8]) -> Self {
        Self {
            apart_from: Some(from),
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
            apart_from: None,
        }
    }
}

/// fjall behind [`Engine`].
pub struct FjallEngine {
    dir: PathBuf,
    options: FjallOptions,
    /// What is read and written.
    current: RwLock<Arc<Store>>,
    /// What is being filled to take its place.
    filling: Mutex<Option<Filling>>,
}

impl std::fmt::Debug for FjallEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FjallEngine")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

fn failed(error: fjall::Error) -> EngineError {
    EngineError(Box::new(error))
}

fn failed_io(error: io::Error) -> EngineError {
    EngineError(Box::new(error))
}

/// Whether the library could not make sense of what it read. Not what a newer version wrote, nor what the
/// system refuses: that may pass, or be mended from outside.
pub(super) fn is_corruption(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    use fjall::{Error, LsmError};
    match error.downcast_ref::<Error>() {
        Some(Error::Io(error) | Error::Storage(LsmError::Io(error))) => matches!(
            error.kind(),
            io::ErrorKind::InvalidData
                | io::ErrorKind::UnexpectedEof
                | io::ErrorKind::NotFound
                // A place that no file has.
                | io::ErrorKind::InvalidInput
        ),
        Some(Error::Storage(error)) => !matches!(error, LsmError::InvalidVersion(_)),
        Some(
            Error::JournalRecovery(_)
            | Error::Decompress(_)
            | Error::InvalidTrailer
            | Error::InvalidTag(_)
            | Error::Unrecoverable,
        ) => true,
        _ => false,
    }
}

impl FjallEngine {
    /// Opens the engine in `dir`, making it if it is not there.
    ///
    /// # Errors
    /// If the directory cannot be opened as what an engine left there: [`FjallEngine::destroy`] it
    /// and fill it again from the log or from a peer.
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        remove_doomed(dir).map_err(failed_io)?;
        let current = resync::open_current(dir, options)?;
        Ok(Self {
            dir: dir.to_owned(),
            options: options.clone(),
            current: RwLock::new(Arc::new(current)),
            filling: Mutex::default(),
        })
    }

    /// Removes what is in `dir`, whole or not at all. No engine may have it open.
    ///
    /// # Errors
    /// When the file system fails; then it is either all there or gone for [`FjallEngine::open`].
    pub fn destroy(dir: &Path) -> Result<(), EngineError> {
        remove_doomed(dir).map_err(failed_io)?;
        match fs::rename(dir, doomed(dir)) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(failed_io(error)),
        }
        if let Some(parent) = dir.parent() {
            sync_directory(parent).map_err(failed_io)?;
        }
        remove_doomed(dir).map_err(failed_io)
    }

    /// Gives what is in `dir` another name, in place of whatever has it. No engine may have either open.
    ///
    /// # Errors
    /// When the file system fails; then `dir` is as it was.
    pub fn rename(dir: &Path, to: &Path) -> Result<(), EngineError> {
        Self::destroy(to)?;
        fs::rename(dir, to).map_err(failed_io)?;
        to.parent()
            .map_or(Ok(()), sync_directory)
            .map_err(failed_io)
    }

    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.current.read())
    }
}

fn doomed(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(DOOMED_SUFFIX);
    PathBuf::from(name)
}

fn remove_doomed(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(doomed(dir)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Pairs of `store`, whose files stay as long as somebody reads them.
fn held(store: Arc<Store>, pairs: PairIter<'_>) -> PairIter<'_> {
    Box::new(pairs.inspect(move |_| {
        let _held = &store;
    }))
}

impl Engine for FjallEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.store().get(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        let store = self.store();
        let pairs = store
            .keyspaces
            .range(&store.database.snapshot(), (from, to));
        held(store, pairs)
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.store().write(&batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.store().persist()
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

    fn begin_resync(&self) -> Result<(), EngineError> {
        self.begin_filling()
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.fill(&batch)
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        self.finish_filling()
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

/// Its parts are dropped in this order.
struct FjallSnapshot {
    snapshot: Snapshot,
    store: Arc<Store>,
}

impl EngineSnapshot for FjallSnapshot {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.store.keyspaces.range(&self.snapshot, (from, to))
    }
}
