//! The production engine. It serves reads and writes from one current database, which a resync can
//! replace. Writes are not synced on the write path.
//!
//! A write can block indefinitely if flushing is stuck, so another thread must be able to report
//! the stall.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::{fs, io};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::database::{self, Database};
use super::error::{EngineError, io_error};
use super::fjall::{self, Store};
use super::interface::{Batch, Engine, EngineSnapshot, Pair, PairIter, Reclaimed};
use super::options::FjallOptions;
use super::resync::{self, Resync};
use super::{convert, directory};
use crate::disk::sync_directory;
use crate::scrub::Scrubbable;

/// An [`Engine`] backed by fjall and, with [`FjallOptions::uses_segments`], by segments.
pub struct FjallEngine {
    dir: PathBuf,
    options: FjallOptions,
    /// The database that a resync is writing to replace `current`. This lock is taken first.
    resync: Mutex<Option<Resync>>,
    /// The database that serves reads and writes.
    current: RwLock<Database>,
}

impl std::fmt::Debug for FjallEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FjallEngine")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl FjallEngine {
    /// Opens the engine in `dir`, creating it if it is missing.
    ///
    /// # Errors
    /// If the directory does not hold a readable engine. It may still be the only copy of most
    /// of its data.
    pub fn open(dir: &Path, options: &FjallOptions) -> Result<Self, EngineError> {
        fjall::record_failures();
        directory::finish_removal(dir).map_err(io_error)?;
        let (current, resync) = resync::open(dir, options)?;
        Ok(Self {
            dir: dir.to_owned(),
            options: options.for_replacement(),
            resync: Mutex::new(resync),
            current: RwLock::new(current),
        })
    }

    /// Copies the records into segments, if they belong there and are still in tables. Call this
    /// before the first write. An unfinished resync is discarded.
    ///
    /// # Errors
    /// If the tables are damaged, or the disk has no space for the copy. The tables are then unchanged.
    pub fn convert(&self) -> Result<(), EngineError> {
        let tables = self.database();
        if !self.options.uses_segments || tables.segments.is_some() {
            return Ok(());
        }
        let started = Instant::now();
        tracing::info!(
            bytes = tables.disk_bytes(),
            "copying the state from tables into segments"
        );
        let cannot_convert = |error: EngineError| {
            let cause = error.cause_message();
            EngineError::new(
                error.kind(),
                format!("cannot copy the tables into segments: {cause}"),
            )
        };
        let resync_bytes = self
            .resync_database()
            .map_or(0, |resync| resync.disk_bytes());
        convert::check_space(&tables, resync_bytes, &self.options).map_err(cannot_convert)?;
        let copy = || {
            let segments = self.create_replacement()?;
            convert::copy(&tables, &segments)?;
            segments.persist()
        };
        copy()
            .inspect_err(|_| self.abort_resync())
            .map_err(cannot_convert)?;
        self.finish_resync()?;
        tracing::info!(
            took_ms = started.elapsed().as_millis(),
            "the state is stored in segments"
        );
        Ok(())
    }

    /// Discards what [`FjallOptions::keeps_leftovers`] has kept.
    pub fn discard_leftovers(&self) -> Result<(), EngineError> {
        let segments = self.database().segments;
        segments.map_or(Ok(()), |segments| segments.discard_leftovers())
    }

    /// Reads a hot key that is never removed from the closed engine in `dir`, and changes no file. After
    /// damage, the value may be an earlier one. The tables are slow to search this way, so they are
    /// skipped if the journals have a value that `suffices`.
    pub fn peek(
        dir: &Path,
        key: &[u8],
        suffices: &dyn Fn(&Bytes) -> bool,
    ) -> io::Result<Option<Bytes>> {
        fjall::peek(&directory::require_current(dir)?, key, suffices)
    }

    /// Whether `dir` holds an engine's database.
    #[must_use]
    pub fn exists(dir: &Path) -> bool {
        matches!(directory::current(dir), Ok(Some(_)))
    }

    /// Whether the engine in `dir` keeps its records in segments.
    #[must_use]
    pub fn has_segments(dir: &Path) -> bool {
        let current = directory::current(dir).ok().flatten();
        current.is_some_and(|path| database::has_segments(&path))
    }

    /// Atomically removes the engine in `dir`, which must not be open.
    ///
    /// # Errors
    /// If the file system fails. [`FjallEngine::open`] then sees either all of the data or none.
    pub fn destroy(dir: &Path) -> Result<(), EngineError> {
        directory::remove(dir)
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

    /// Atomically gives the engine in `dir` the contents of the engine in `new`. Its old files are
    /// first linked into the new directory `kept`. Neither engine may be open.
    pub fn replace_keeping(dir: &Path, new: &Path, kept: &Path) -> io::Result<()> {
        directory::link_recursively(dir, kept)?;
        directory::sync_recursively(kept)?;
        sync_directory(&kept.join(".."))?;
        let replacement = directory::require_current(new)?;
        let number = directory::unused_number(dir)?;
        fs::rename(replacement, directory::database_path(dir, number))?;
        sync_directory(dir)?;
        Self::destroy(new).map_err(io::Error::other)
    }

    /// Truncates a journal without a sync mark before its first broken batch, and returns whether it
    /// did.
    ///
    /// That requires that no later change was flushed, and that `accepts` returns true for the
    /// directory of a truncated copy. It must check that the dropped batches can be written again,
    /// and that nothing outside the engine depends on them.
    pub fn truncate_unmarked_journal(
        dir: &Path,
        accepts: impl FnOnce(&Path) -> bool,
    ) -> Result<bool, EngineError> {
        let Some(current) = directory::current(dir).map_err(io_error)? else {
            return Ok(false);
        };
        // Version 0.1.0 had no segments, and a trial would have to copy all of them.
        if database::has_segments(&current) {
            return Ok(false);
        }
        fjall::truncate_unmarked_journal(dir, &current, accepts)
    }

    /// Whether the engine refuses writes until it is opened again. This writes out the journal's
    /// buffer, which can itself fail on a completely full disk.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.database().is_poisoned()
    }

    /// The size of the partial and obsolete tables, which the next open removes.
    #[must_use]
    pub fn unused_bytes(&self) -> u64 {
        self.store().unused_bytes()
    }

    fn database(&self) -> Database {
        self.current.read().clone()
    }

    pub(super) fn store(&self) -> Arc<Store> {
        self.database().store
    }

    /// Begins a resync, and returns its database.
    fn create_replacement(&self) -> Result<Database, EngineError> {
        self.abort_resync();
        let mut resync = self.resync.lock();
        let number = directory::mark_unused_number(&self.dir).map_err(io_error)?;
        let path = directory::database_path(&self.dir, number);
        let database = Database::create(&path, &self.options)?;
        *resync = Some(Resync::new(number, database.clone()));
        Ok(database)
    }

    fn resync_database(&self) -> Option<Database> {
        let resync = self.resync.lock();
        resync.as_ref().map(|resync| resync.database.clone())
    }

    /// Switches to `next`. The old database is removed when its last reader is done.
    fn replace(&self, next: Database) {
        next.store.mark_current();
        let old = std::mem::replace(&mut *self.current.write(), next);
        if !Arc::ptr_eq(&old.store, &self.store()) {
            old.store.remove_when_unused(true);
        }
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
        self.database().write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.database().persist()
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
        self.create_replacement().map(drop)
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        let mut resync = self.resync.lock();
        let resync = resync.as_mut().expect("begin_resync was called");
        resync.mark_resumable(&self.dir)?;
        resync.database.write(batch)
    }

    fn resync_range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        match self.resync_database() {
            Some(database) => database.range((from, to), false),
            None => Box::new(std::iter::empty()),
        }
    }

    fn abort_resync(&self) {
        // The marker stays until the next start, because a reader may delay the removal.
        if let Some(abandoned) = self.resync.lock().take() {
            abandoned.database.store.remove_when_unused(true);
        }
    }

    fn discard_current(&self) {
        if let Some(database) = self.resync_database() {
            self.replace(database);
        }
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        let mut resync = self.resync.lock();
        let resynced = resync.as_ref().expect("begin_resync was called");
        resynced.database.persist()?;
        directory::remove_marker(&self.dir, resynced.number).map_err(io_error)?;
        self.replace(resynced.database.clone());
        *resync = None;
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.database().disk_bytes()
    }

    fn retained_bytes(&self) -> u64 {
        self.database().retained_bytes()
    }

    fn free_bytes(&self) -> u64 {
        let disk = self.store().disk();
        disk.map_or(u64::MAX, |disk| disk.free_bytes)
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.database().reclaim()
    }
}
