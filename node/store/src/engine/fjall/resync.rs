//! Replaces the engine's contents atomically during a resync.
//!
//! Each database lives in a numbered directory. An incomplete one has a marker file next to it:
//! `5.filling` for `5`. The current database is the highest number without a marker, so removing
//! that one file switches to the new contents in a crash-safe way.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::database::Database;
use super::{FjallEngine, FjallOptions, REMOVED_SUFFIX, io_error, sync_directories};
use crate::disk::{create_directory, sync_directory};
use crate::engine::{Batch, EngineError};

const MARKER_SUFFIX: &str = ".filling";
/// The marker's content once its database is fully created and can be opened again.
const RESUMABLE: &[u8] = b"resumable 1\n";

fn marker_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{MARKER_SUFFIX}"))
}

/// Returns the numbers of all databases in the engine's directory, and of those with a marker.
fn numbers(dir: &Path) -> io::Result<(BTreeSet<u64>, BTreeSet<u64>)> {
    let mut all = BTreeSet::new();
    let mut marked = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        if let Ok(number) = name.parse() {
            all.insert(number);
        } else if let Some(Ok(number)) = name.strip_suffix(MARKER_SUFFIX).map(str::parse) {
            marked.insert(number);
        }
    }
    Ok((all, marked))
}

/// The number of the current database.
pub(super) fn current(dir: &Path) -> io::Result<Option<u64>> {
    let (all, marked) = numbers(dir)?;
    Ok(all.difference(&marked).max().copied())
}

/// A number above all that are in use.
pub(super) fn unused(dir: &Path) -> io::Result<u64> {
    let (all, marked) = numbers(dir)?;
    Ok(all.union(&marked).max().map_or(1, |highest| highest + 1))
}

/// Returns an unused number, with a durable marker, so that an incomplete database never exists
/// without one.
pub(super) fn mark_unused(dir: &Path) -> io::Result<u64> {
    let number = unused(dir)?;
    create_marker(dir, number).map(|()| number)
}

/// The databases to open at startup.
struct Found {
    current: u64,
    /// The current database still has to be created.
    is_new: bool,
    resync: Option<u64>,
}

/// Removes replaced databases, and incomplete ones other than the resync that can be continued.
fn clean_up(dir: &Path) -> io::Result<Found> {
    create_directory(dir)?;
    // A killed process may have left names that are visible but not durable. Recovery deletes the
    // files that they replace.
    sync_directories(dir)?;
    sync_directory(&dir.join(".."))?;
    finish_removals_in(dir)?;
    let (all, marked) = numbers(dir)?;
    let highest = all.union(&marked).max().copied().unwrap_or(0);
    let is_resumable = |number: &u64| {
        all.contains(number) && fs::read(marker_path(dir, *number)).is_ok_and(|it| it == RESUMABLE)
    };
    let resync = Some(highest).filter(is_resumable);
    // A new database must be numbered below the resync that is to replace it.
    let new = resync.map_or(highest + 1, |number| number.saturating_sub(1));
    let complete = current(dir)?;
    for number in &all {
        if ![complete, resync].contains(&Some(*number)) {
            fs::remove_dir_all(dir.join(number.to_string()))?;
        }
    }
    if !marked.is_empty() {
        // Remove the markers last, once the removal of their databases is durable.
        sync_directory(dir)?;
        for number in marked.iter().filter(|number| Some(**number) != resync) {
            fs::remove_file(marker_path(dir, *number))?;
        }
    }
    Ok(Found {
        current: complete.unwrap_or(new),
        is_new: complete.is_none(),
        resync,
    })
}

/// Opens the current database and the unfinished resync. A new database carries a marker until it
/// is created, because fjall cannot open a partly created one.
pub(super) fn open(
    dir: &Path,
    options: &FjallOptions,
) -> Result<(Database, Option<Resync>), EngineError> {
    let found = clean_up(dir).map_err(io_error)?;
    if found.is_new {
        create_marker(dir, found.current).map_err(io_error)?;
    }
    let database = Database::open(&dir.join(found.current.to_string()), options)?;
    database.store.mark_current();
    if found.is_new {
        remove_marker(dir, found.current).map_err(io_error)?;
    }
    let Some(number) = found.resync else {
        return Ok((database, None));
    };
    match reopen_resync(dir, number, options) {
        Ok(resync) => Ok((database, Some(resync))),
        Err(error) => {
            tracing::warn!(%error, "cannot open an unfinished resync; discarding it");
            FjallEngine::destroy(&dir.join(number.to_string()))?;
            Ok((database, None))
        }
    }
}

fn reopen_resync(dir: &Path, number: u64, options: &FjallOptions) -> Result<Resync, EngineError> {
    // Empty the marker meanwhile, so that a database that crashes the process is opened only once.
    create_marker(dir, number).map_err(io_error)?;
    let mut resync = Resync::of(
        number,
        Database::open(&dir.join(number.to_string()), options)?,
    );
    resync.mark_resumable(dir)?;
    Ok(resync)
}

fn create_marker(dir: &Path, number: u64) -> io::Result<()> {
    File::create(marker_path(dir, number)).and_then(|_| sync_directory(dir))
}

pub(super) fn remove_marker(dir: &Path, number: u64) -> io::Result<()> {
    fs::remove_file(marker_path(dir, number)).and_then(|()| sync_directory(dir))
}

fn finish_removals_in(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(REMOVED_SUFFIX) {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// The database that a resync is writing.
pub(super) struct Resync {
    number: u64,
    database: Database,
    is_resumable: bool,
}

impl Resync {
    const fn of(number: u64, database: Database) -> Self {
        Self {
            number,
            database,
            is_resumable: false,
        }
    }

    /// Not synced, because losing it only makes the resync start over.
    fn mark_resumable(&mut self, dir: &Path) -> Result<(), EngineError> {
        if !self.is_resumable {
            fs::write(marker_path(dir, self.number), RESUMABLE).map_err(io_error)?;
            self.is_resumable = true;
        }
        Ok(())
    }
}

impl FjallEngine {
    pub(super) fn start_resync_store(&self) -> Result<(), EngineError> {
        self.remove_resync_store();
        let mut resync = self.resync.lock();
        self.conversion.lock().cancel();
        let number = mark_unused(&self.dir).map_err(io_error)?;
        let dir = self.dir.join(number.to_string());
        let database = if self.uses_segments.load(Ordering::Relaxed) {
            Database::create_with_segments(&dir, &self.options)
        } else {
            Database::open(&dir, &self.options)
        };
        *resync = Some(Resync::of(number, database?));
        Ok(())
    }

    pub(super) fn resync_store(&self) -> Option<Database> {
        let resync = self.resync.lock();
        resync.as_ref().map(|resync| resync.database.clone())
    }

    /// The marker stays until the next start, because a reader may delay the removal.
    pub(super) fn remove_resync_store(&self) {
        if let Some(abandoned) = self.resync.lock().take() {
            abandoned.database.store.remove_when_unused(true);
        }
    }

    pub(super) fn write_resync_store(&self, batch: Batch) -> Result<(), EngineError> {
        let mut resync = self.resync.lock();
        let resync = resync.as_mut().expect("begin_resync was called");
        resync.mark_resumable(&self.dir)?;
        resync.database.write(batch)
    }

    pub(super) fn commit_resync_store(&self) -> Result<(), EngineError> {
        // Held to the end, so that no conversion begins with the old database.
        let mut resync = self.resync.lock();
        let resynced = resync.as_ref().expect("begin_resync was called");
        resynced.database.persist()?;
        remove_marker(&self.dir, resynced.number).map_err(io_error)?;
        self.replace(resynced.database.clone());
        *resync = None;
        Ok(())
    }

    /// Switches to `next`. The old database is removed when its last reader is done.
    pub(super) fn replace(&self, next: Database) {
        next.store.mark_current();
        let old = std::mem::replace(&mut *self.current.write(), next);
        if !Arc::ptr_eq(&old.store, &self.store()) {
            old.store.remove_when_unused(true);
        }
    }
}
