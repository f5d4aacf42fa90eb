//! Recovers a torn journal that has no sync mark, as version 0.1.0 leaves it. The broken batch may
//! have been synced, so the truncation is tried on a copy first.

use std::fs;
use std::io;
use std::path::Path;

use fjall::{AbstractTree as _, KeyspaceCreateOptions, SeqNo};

use super::active_journal::{Mark, truncate};
use super::{batches, journals};
use crate::engine::directory;
use crate::engine::error::{EngineError, engine_error, io_error};

/// Truncates the journal of `database`, the current database of the engine in `dir`, before its first
/// broken batch. Returns whether it did. `accepts` gets the directory of an engine with a truncated
/// copy, and can refuse.
pub(in crate::engine) fn truncate_unmarked_journal(
    dir: &Path,
    database: &Path,
    accepts: impl FnOnce(&Path) -> bool,
) -> Result<bool, EngineError> {
    let mark = Mark::read(database).map_err(io_error)?;
    let active = journals::active(database).map_err(io_error)?;
    let (None, Some((_, journal))) = (mark, active) else {
        return Ok(false);
    };
    let intact = batches::scan(&journal).map_err(io_error)?;
    let Some(broken) = intact.broken else {
        return Ok(false);
    };
    // The copy is named like a removed database, so the next open cleans up after an interruption.
    let trial = directory::removal_path(&dir.join("trial"));
    let flushed = flushed_in_copy(database, &trial.join("1"), intact.bytes);
    let is_safe = flushed.map(|flushed| flushed < Some(broken) && accepts(&trial));
    directory::remove(&trial)?;
    if !is_safe.map_err(engine_error)? {
        return Ok(false);
    }
    truncate(&journal, intact.bytes).map_err(io_error)?;
    tracing::warn!(file = %journal.display(), bytes = intact.bytes,
            "truncated the engine's journal before a broken batch; the log has the rest");
    Ok(true)
}

/// Copies a database with the first `journal_bytes` of its active journal, and returns the highest
/// sequence number in its tables.
fn flushed_in_copy(from: &Path, to: &Path, journal_bytes: u64) -> fjall::Result<Option<SeqNo>> {
    copy(from, to)?;
    if let Some((_, journal)) = journals::active(to)? {
        truncate(&journal, journal_bytes)?;
    }
    let database = super::cache::builder(to, 0).worker_threads(1).open()?;
    let mut flushed = None;
    for name in database.list_keyspace_names() {
        let keyspace = database.keyspace(&name, KeyspaceCreateOptions::default)?;
        flushed = flushed.max(keyspace.tree.get_highest_persisted_seqno());
    }
    Ok(flushed)
}

/// Tables never change, so they are linked.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&source, &target)?;
        } else if from.ends_with("tables") {
            fs::hard_link(source, target)?;
        } else {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}
