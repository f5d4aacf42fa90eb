//! Hint files let a start list a table's entries without reading its values. A hint depends only on
//! its immutable table, so it cannot be stale. It is never synced: a broken one only costs time.

mod format;

use std::collections::HashSet;
use std::ffi::OsString;
use std::ops::RangeBounds as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use lsm_tree::merge::BoxedIterator;
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, Table};
use parking_lot::Mutex;

use super::image::{Run, files_of, newest_pairs};
use super::store::{Bounds, Store};
use crate::disk::disk_space;
use crate::engine::{PairIter, Summarize};
use crate::limits::{
    ENGINE_FLUSH_POLL_MS, HINT_ENTRY_MIN_BYTES, HINT_FLUSH_POLLS_MAX, HINT_FREE_BYTES,
    HINT_POLL_MS, HINT_RETRY_MS, HINT_SIZE_DIVISOR,
};

/// Inside the database's directory, so that every version removes the hints along with it.
const DIRECTORY: &str = "hints";
/// Where the hints wait for the next start once a table may be damaged.
const DISCARDED_DIRECTORY: &str = "hints.discarded";
const UNFINISHED_FILE: &str = "new";

fn checksum(table: &Table) -> u128 {
    table.checksum().into_u128()
}

fn file_name(checksum: u128) -> OsString {
    format!("{checksum:032x}").into()
}

fn has_large_entries(table: &Table) -> bool {
    table.metadata.file_size >= table.metadata.item_count * HINT_ENTRY_MIN_BYTES
}

/// The hints of one keyspace, and the thread that writes them.
pub(super) struct Hints {
    files: Arc<Files>,
    thread: Option<JoinHandle<()>>,
}

struct Files {
    dir: PathBuf,
    /// Held while a hint is added, so that none appears after all were discarded.
    adding: Mutex<()>,
    is_stopped: AtomicBool,
    /// A reader removed a broken hint.
    needs_update: AtomicBool,
}

impl Hints {
    /// Removes discarded hints, except for the only copy. A start that reads the damaged table would
    /// fail forever, whereas with its hint only the reads of the damaged values fail.
    pub fn recover(database: &Path, is_only_copy: bool) {
        let discarded = database.join(DISCARDED_DIRECTORY);
        if !(is_only_copy && fs::rename(&discarded, database.join(DIRECTORY)).is_ok()) {
            // Usually there are none.
            let _ = fs::remove_dir_all(discarded);
        }
    }

    pub fn start(database: &Path, tree: AnyTree, summarize: Summarize) -> io::Result<Self> {
        let files = Arc::new(Files {
            dir: database.join(DIRECTORY),
            adding: Mutex::new(()),
            is_stopped: AtomicBool::new(false),
            needs_update: AtomicBool::new(false),
        });
        let writer = Writer {
            files: Arc::clone(&files),
            tree,
            summarize,
            skipped: HashSet::new(),
        };
        let thread = thread::Builder::new().name("hints".into());
        let thread = Some(thread.spawn(move || writer.run())?);
        Ok(Self { files, thread })
    }
}

impl Drop for Hints {
    fn drop(&mut self) {
        self.files.is_stopped.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // A panic has been reported already.
            let _ = thread.join();
        }
    }
}

impl Files {
    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    fn names(&self) -> io::Result<HashSet<OsString>> {
        match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(HashSet::new()),
            listing => listing?.map(|entry| Ok(entry?.file_name())).collect(),
        }
    }

    fn add(&self, table: &Table, hint: &[u8]) -> io::Result<()> {
        let _adding = self.adding.lock();
        if self.is_stopped() {
            return Ok(());
        }
        if !self.dir.exists() {
            fs::create_dir(&self.dir)?;
        }
        let unfinished = self.dir.join(UNFINISHED_FILE);
        fs::write(&unfinished, hint)?;
        fs::rename(unfinished, self.dir.join(file_name(checksum(table))))
    }

    /// A table's entries, from its hint if that is valid.
    fn entries(&self, table: &Table) -> BoxedIterator<'static> {
        let path = self.dir.join(file_name(checksum(table)));
        match fs::read(&path).map(|hint| format::decode(&hint, checksum(table))) {
            Ok(Some(entries)) => return Box::new(entries.into_iter().map(Ok)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Ok(None) | Err(_) => {
                tracing::info!(file = %path.display(), "a hint is unusable; reading its table instead");
                if fs::remove_file(&path).is_ok() {
                    self.needs_update.store(true, Ordering::Relaxed);
                }
            }
        }
        Box::new(table.iter())
    }
}

struct Writer {
    files: Arc<Files>,
    tree: AnyTree,
    summarize: Summarize,
    /// The checksums of tables that are unreadable, or whose hints would be too large.
    skipped: HashSet<u128>,
}

impl Writer {
    fn run(mut self) {
        let mut updated_for = None;
        while !self.files.is_stopped() {
            let version = Some(self.tree.current_version().id());
            let mut pause_ms = HINT_POLL_MS;
            if self.files.needs_update.swap(false, Ordering::Relaxed) || updated_for != version {
                updated_for = version;
                if let Err(error) = self.update() {
                    tracing::info!(%error, "cannot write hints; the next start may take longer");
                    (updated_for, pause_ms) = (None, HINT_RETRY_MS);
                }
            }
            thread::park_timeout(Duration::from_millis(pause_ms));
        }
    }

    /// Removes the hints of merged tables, and writes the missing ones.
    fn update(&mut self) -> io::Result<()> {
        let version = self.tree.current_version();
        let tables = version.iter_tables().filter(|it| has_large_entries(it));
        let mut wanted: HashSet<u128> = tables.map(checksum).collect();
        // A pinned table keeps its disk space after a merge, so only one is pinned at a time.
        drop(version);
        self.skipped.retain(|table| wanted.remove(table));
        let mut obsolete = self.files.names()?;
        wanted.retain(|table| !obsolete.remove(&file_name(*table)));
        for name in obsolete {
            fs::remove_file(self.files.dir.join(name))?;
        }
        for wanted in wanted {
            if self.files.is_stopped() {
                break;
            }
            let is_wanted = |table: &&Table| checksum(table) == wanted;
            let table = self
                .tree
                .current_version()
                .iter_tables()
                .find(is_wanted)
                .cloned();
            table.map_or(Ok(()), |table| self.write(&table))?;
        }
        Ok(())
    }

    fn write(&mut self, table: &Table) -> io::Result<()> {
        if disk_space(&table.path)?.free_bytes < HINT_FREE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let max_bytes = table.metadata.file_size / HINT_SIZE_DIVISOR;
        // A scan verifies each block, and bypasses the block cache.
        let encode = |entries| format::encode(entries, checksum(table), self.summarize, max_bytes);
        match table.scan().and_then(encode) {
            Ok(Some(hint)) => return self.files.add(table, &hint),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, file = %table.path.display(), "cannot read a table");
            }
        }
        self.skipped.insert(checksum(table));
        Ok(())
    }
}

impl Store {
    /// Makes the next start read and verify every table, because one may be damaged. Otherwise a node
    /// that exits on that damage could restart into it forever. See [`Hints::recover`].
    pub(super) fn discard_hints(&self) {
        let Some(Hints { files, .. }) = &self.hints else {
            return;
        };
        let _adding = files.adding.lock();
        if !files.is_stopped.swap(true, Ordering::Relaxed)
            && let Err(error) =
                fs::rename(&files.dir, files.dir.with_file_name(DISCARDED_DIRECTORY))
                    .or_else(|_| fs::remove_dir_all(&files.dir))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot remove the hints");
        }
    }

    /// Reads a range through the hints. Returns `None` if they cannot help.
    pub(super) fn summaries(&self, bounds: Bounds<'_>) -> Option<PairIter<'static>> {
        let files = &self.hints.as_ref()?.files;
        if self.keyspaces.main_part(bounds) != Some(bounds) || !files.dir.exists() {
            return None;
        }
        let (unflushed, runs) = self.main_contents()?;
        let mut sources: Vec<BoxedIterator<'static>> =
            vec![Box::new(unflushed.into_iter().map(Ok))];
        for run in runs {
            let files = Arc::clone(files);
            sources.push(Box::new(
                (0..run.len()).flat_map(move |at| files.entries(&run[at])),
            ));
        }
        let bounds = (
            bounds.0.map(Bytes::copy_from_slice),
            bounds.1.map(Bytes::copy_from_slice),
        );
        Some(Box::new(newest_pairs(sources).filter(move |pair| {
            pair.as_ref().map_or(true, |(key, _)| bounds.contains(key))
        })))
    }

    /// The active memtable's entries and the tables, once they make up the main keyspace: fjall gives
    /// no access to sealed memtables. Returns `None` if their flush fails or times out.
    fn main_contents(&self) -> Option<(Vec<InternalValue>, Vec<Run>)> {
        let main = &self.keyspaces.main;
        let contents = || (main.tree.active_memtable().iter().collect(), files_of(main));
        for _ in 0..HINT_FLUSH_POLLS_MAX {
            let found = self.without_writes(|| (main.sealed_memtable_count() == 0).then(contents));
            if found.is_some() {
                return found;
            }
            self.database.persist(fjall::PersistMode::Buffer).ok()?;
            thread::sleep(Duration::from_millis(ENGINE_FLUSH_POLL_MS));
        }
        None
    }
}

#[cfg(test)]
mod tests;
