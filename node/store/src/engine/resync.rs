//! The database that a resync writes, and how a start finds it next to the current one.
//!
//! A resync writes to a new database in the engine's [directory], which is marked as incomplete until
//! the resync finishes. The marker's content says whether a restart can continue the resync.

use std::path::Path;
use std::{fs, io};

use super::database::Database;
use super::directory::{self, Numbers, create_marker, database_path, marker_path, remove_marker};
use super::error::{EngineError, io_error};
use super::options::FjallOptions;
use crate::disk::{create_directory, sync_directory};

/// The marker's content once its database is fully created and can be opened again.
const RESUMABLE: &[u8] = b"resumable 1\n";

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
    directory::sync_recursively(dir)?;
    sync_directory(&dir.join(".."))?;
    directory::finish_removals_in(dir)?;
    let numbers = Numbers::read(dir)?;
    let highest = numbers.highest();
    let is_resumable = |number: &u64| {
        numbers.databases.contains(number)
            && fs::read(marker_path(dir, *number)).is_ok_and(|content| content == RESUMABLE)
    };
    let resync = Some(highest).filter(is_resumable);
    // A new database must be numbered below the resync that is to replace it.
    let new = resync.map_or(highest + 1, |number| number.saturating_sub(1));
    let complete = numbers.current();
    for number in &numbers.databases {
        if ![complete, resync].contains(&Some(*number)) {
            fs::remove_dir_all(database_path(dir, *number))?;
        }
    }
    if !numbers.markers.is_empty() {
        // Remove the markers last, once the removal of their databases is durable.
        sync_directory(dir)?;
        for number in numbers
            .markers
            .iter()
            .filter(|number| Some(**number) != resync)
        {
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
    let path = database_path(dir, found.current);
    let database = if found.is_new {
        create_marker(dir, found.current).map_err(io_error)?;
        let created = Database::create(&path, options)?;
        remove_marker(dir, found.current).map_err(io_error)?;
        created
    } else {
        Database::open(&path, options)?
    };
    database.store.mark_current();
    let Some(number) = found.resync else {
        return Ok((database, None));
    };
    match reopen_resync(dir, number, &options.for_replacement()) {
        Ok(resync) => Ok((database, Some(resync))),
        Err(error) => {
            tracing::warn!(%error, "cannot open an unfinished resync; discarding it");
            directory::remove(&database_path(dir, number))?;
            Ok((database, None))
        }
    }
}

fn reopen_resync(dir: &Path, number: u64, options: &FjallOptions) -> Result<Resync, EngineError> {
    // Empty the marker meanwhile, so that a database that crashes the process is opened only once.
    create_marker(dir, number).map_err(io_error)?;
    let database = Database::open(&database_path(dir, number), options)?;
    if options.uses_segments && database.segments.is_none() {
        return Err(io_error(io::Error::other("it has its records in tables")));
    }
    let mut resync = Resync::new(number, database);
    resync.mark_resumable(dir)?;
    Ok(resync)
}

/// The database that a resync is writing.
pub(super) struct Resync {
    pub number: u64,
    pub database: Database,
    is_resumable: bool,
}

impl Resync {
    pub const fn new(number: u64, database: Database) -> Self {
        Self {
            number,
            database,
            is_resumable: false,
        }
    }

    /// Lets a restart continue this resync. The marker is not synced, because losing its content only
    /// makes the resync start over.
    pub fn mark_resumable(&mut self, dir: &Path) -> Result<(), EngineError> {
        if !self.is_resumable {
            fs::write(marker_path(dir, self.number), RESUMABLE).map_err(io_error)?;
            self.is_resumable = true;
        }
        Ok(())
    }
}
