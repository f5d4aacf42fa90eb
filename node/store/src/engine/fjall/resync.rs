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

use super::store::Store;
use super::{FjallEngine, FjallOptions, REMOVED_SUFFIX, io_error};
use crate::disk::{create_directory, sync_directory};
use crate::engine::{Batch, EngineError};
use crate::limits::ENGINE_RESYNC_RESERVE_BYTES;

const MARKER_SUFFIX: &str = ".filling";

fn marker_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{MARKER_SUFFIX}"))
}

/// Returns the numbers of all databases in the engine's directory, and of those with a marker.
fn numbers(dir: &Path) -> io::Result<(BTreeSet<u64>, BTreeSet<u64>)> {
    let (mut all, mut marked) = (BTreeSet::new(), BTreeSet::new());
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

/// Returns the current database's number and whether it still has to be created. Removes incomplete
/// and replaced databases.
fn current(dir: &Path) -> io::Result<(u64, bool)> {
    create_directory(dir)?;
    finish_removals_in(dir)?;
    let (all, marked) = numbers(dir)?;
    let next = all.union(&marked).max().map_or(1, |highest| highest + 1);
    let current = all.difference(&marked).max().copied().unwrap_or(next);
    for number in all.iter().filter(|number| **number != current) {
        fs::remove_dir_all(dir.join(number.to_string()))?;
    }
    if !marked.is_empty() {
        // Remove the markers last, once the removal of their databases is durable.
        sync_directory(dir)?;
        for number in &marked {
            fs::remove_file(marker_path(dir, *number))?;
        }
    }
    Ok((current, !all.contains(&current)))
}

/// Opens the current database. A new one carries a marker until it is created, because fjall cannot
/// open a partly created database.
pub(super) fn open_current(dir: &Path, options: &FjallOptions) -> Result<Store, EngineError> {
    let (number, is_new) = current(dir).map_err(io_error)?;
    if is_new {
        create_marker(dir, number).map_err(io_error)?;
    }
    let store = Store::open(&dir.join(number.to_string()), options)?;
    if is_new {
        remove_marker(dir, number).map_err(io_error)?;
    }
    Ok(store)
}

fn create_marker(dir: &Path, number: u64) -> io::Result<()> {
    File::create(marker_path(dir, number)).and_then(|_| sync_directory(dir))
}

fn remove_marker(dir: &Path, number: u64) -> io::Result<()> {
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
    store: Arc<Store>,
}

impl FjallEngine {
    pub(super) fn start_resync_store(&self) -> Result<(), EngineError> {
        let mut resync = self.resync.lock();
        if let Some(abandoned) = resync.take() {
            abandoned.store.remove_when_unused();
        }
        let (all, marked) = numbers(&self.dir).map_err(io_error)?;
        let number = all.union(&marked).max().map_or(1, |highest| highest + 1);
        // Sync the marker first, so that an incomplete database never exists without one.
        create_marker(&self.dir, number).map_err(io_error)?;
        let store = Store::open(&self.dir.join(number.to_string()), &self.options)?;
        let started = Resync {
            number,
            store: Arc::new(store),
        };
        self.discard_old_if_low_on_space(&started);
        *resync = Some(started);
        Ok(())
    }

    pub(super) fn write_resync_store(&self, batch: &Batch) -> Result<(), EngineError> {
        let resync = self.resync.lock();
        let resync = resync.as_ref().expect("begin_resync was called");
        self.discard_old_if_low_on_space(resync);
        resync.store.write(batch)
    }

    pub(super) fn commit_resync_store(&self) -> Result<(), EngineError> {
        let resynced = self.resync.lock().take();
        let Resync { number, store } = resynced.expect("begin_resync was called");
        store.persist()?;
        remove_marker(&self.dir, number).map_err(io_error)?;
        self.replace(store);
        Ok(())
    }

    /// Discards the old database if the disk cannot hold both. A restart before the resync finishes
    /// then finds an empty engine.
    fn discard_old_if_low_on_space(&self, resync: &Resync) {
        let current = self.store();
        let enough = |free: u64| free >= ENGINE_RESYNC_RESERVE_BYTES;
        if Arc::ptr_eq(&current, &resync.store)
            || current.disk().is_ok_and(|disk| enough(disk.free_bytes))
        {
            return;
        }
        tracing::warn!(
            "not enough disk space for both the old and the new state; discarding the old state \
             before the resync is complete"
        );
        drop(current);
        self.replace(Arc::clone(&resync.store));
    }

    /// Switches to `next`. The old database is removed when its last reader is done.
    fn replace(&self, next: Arc<Store>) {
        let old = std::mem::replace(&mut *self.current.write(), next);
        if !Arc::ptr_eq(&old, &self.store()) {
            old.remove_when_unused();
        }
    }
}
