//! Filling the engine anew, beside what it holds.
//!
//! Each content is a database in a directory of its own, called by a number. One that is being filled is marked by a
//! file beside it, `5.filling` for `5`. The highest number without a mark counts, and nothing of any other: so the
//! removal of that one file puts the new content in the place of the old, whatever happens.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::store::Store;
use super::{DOOMED_SUFFIX, FjallEngine, FjallOptions, failed_io};
use crate::disk::{make_directory, sync_directory};
use crate::engine::{Batch, EngineError};
use crate::limits::ENGINE_RESYNC_RESERVE_BYTES;

const MARK: &str = ".filling";

fn mark(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{MARK}"))
}

/// What lies in the engine's directory: the numbers of all databases, and of those that are marked.
fn numbers(dir: &Path) -> io::Result<(BTreeSet<u64>, BTreeSet<u64>)> {
    let (mut all, mut marked) = (BTreeSet::new(), BTreeSet::new());
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        if let Ok(number) = name.parse() {
            all.insert(number);
        } else if let Some(Ok(number)) = name.strip_suffix(MARK).map(str::parse) {
            marked.insert(number);
        }
    }
    Ok((all, marked))
}

/// The number of what counts, or of what is to be made, and whether it is. Removes all else: what was never filled to
/// its end, and what was replaced.
fn current(dir: &Path) -> io::Result<(u64, bool)> {
    make_directory(dir)?;
    remove_doomed_in(dir)?;
    let (all, marked) = numbers(dir)?;
    let next = all.union(&marked).max().map_or(1, |highest| highest + 1);
    let current = all.difference(&marked).max().copied().unwrap_or(next);
    for number in all.iter().filter(|number| **number != current) {
        fs::remove_dir_all(dir.join(number.to_string()))?;
    }
    if !marked.is_empty() {
        // The marks last, and only when what they mark has gone for good.
        sync_directory(dir)?;
        for number in &marked {
            fs::remove_file(mark(dir, *number))?;
        }
    }
    Ok((current, !all.contains(&current)))
}

/// Opens what counts. Until a new one is made it is marked: the library cannot open what it has made by half.
pub(super) fn open_current(dir: &Path, options: &FjallOptions) -> Result<Store, EngineError> {
    let (number, is_new) = current(dir).map_err(failed_io)?;
    if is_new {
        set_mark(dir, number).map_err(failed_io)?;
    }
    let store = Store::open(&dir.join(number.to_string()), options)?;
    if is_new {
        remove_mark(dir, number).map_err(failed_io)?;
    }
    Ok(store)
}

fn set_mark(dir: &Path, number: u64) -> io::Result<()> {
    File::create(mark(dir, number)).and_then(|_| sync_directory(dir))
}

fn remove_mark(dir: &Path, number: u64) -> io::Result<()> {
    fs::remove_file(mark(dir, number)).and_then(|()| sync_directory(dir))
}

fn remove_doomed_in(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(DOOMED_SUFFIX) {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// A content that is being filled.
pub(super) struct Filling {
    number: u64,
    store: Arc<Store>,
}

impl FjallEngine {
    pub(super) fn begin_filling(&self) -> Result<(), EngineError> {
        let mut filling = self.filling.lock();
        if let Some(broken_off) = filling.take() {
            broken_off.store.remove_when_unused();
        }
        let (all, marked) = numbers(&self.dir).map_err(failed_io)?;
        let number = all.union(&marked).max().map_or(1, |highest| highest + 1);
        // The mark first, and durably: nothing without one is ever there by half.
        set_mark(&self.dir, number).map_err(failed_io)?;
        let store = Store::open(&self.dir.join(number.to_string()), &self.options)?;
        let begun = Filling {
            number,
            store: Arc::new(store),
        };
        self.make_room(&begun);
        *filling = Some(begun);
        Ok(())
    }

    pub(super) fn fill(&self, batch: &Batch) -> Result<(), EngineError> {
        let filling = self.filling.lock();
        let filling = filling
            .as_ref()
            .expect("whoever fills the engine has begun to");
        self.make_room(filling);
        filling.store.write(batch)
    }

    pub(super) fn finish_filling(&self) -> Result<(), EngineError> {
        let filled = self.filling.lock().take();
        let Filling { number, store } = filled.expect("whoever has filled the engine has begun to");
        store.persist()?;
        remove_mark(&self.dir, number).map_err(failed_io)?;
        self.replace(store);
        Ok(())
    }

    /// Gives up what the engine held if the disk has no room for both. Until the end a restart finds it empty.
    fn make_room(&self, filling: &Filling) {
        let current = self.store();
        let enough = |free: u64| free >= ENGINE_RESYNC_RESERVE_BYTES;
        if Arc::ptr_eq(&current, &filling.store)
            || current.disk().is_ok_and(|disk| enough(disk.free_bytes))
        {
            return;
        }
        tracing::warn!(
            "the disk has no room for the old state beside the new one: the old one is given up before the new \
             one is whole"
        );
        drop(current);
        self.replace(Arc::clone(&filling.store));
    }

    /// The old content goes when nobody reads it any more.
    fn replace(&self, next: Arc<Store>) {
        let old = std::mem::replace(&mut *self.current.write(), next);
        if !Arc::ptr_eq(&old, &self.store()) {
            old.remove_when_unused();
        }
    }
}
