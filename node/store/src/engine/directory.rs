//! The engine's directory, which holds each database in a numbered subdirectory.
//!
//! An incomplete database has a marker file next to it: `5.filling` for `5`. The current database
//! is the highest number without a marker, so removing that one file switches to new contents in a
//! crash-safe way.
//!
//! A directory is renamed before it is removed, because a partly removed database would open as a
//! state with holes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::error::{EngineError, io_error};
use crate::disk::{sync_directory, unless_missing};

const MARKER_SUFFIX: &str = ".filling";
const REMOVED_SUFFIX: &str = ".removed";

pub(super) fn database_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(number.to_string())
}

pub(super) fn marker_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{MARKER_SUFFIX}"))
}

/// The numbers that are in use in an engine's directory.
#[derive(Default)]
pub(super) struct Numbers {
    pub databases: BTreeSet<u64>,
    pub markers: BTreeSet<u64>,
}

impl Numbers {
    pub fn read(dir: &Path) -> io::Result<Self> {
        let mut numbers = Self::default();
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name();
            let name = name.to_string_lossy();
            if let Ok(number) = name.parse() {
                numbers.databases.insert(number);
            } else if let Some(Ok(number)) = name.strip_suffix(MARKER_SUFFIX).map(str::parse) {
                numbers.markers.insert(number);
            }
        }
        Ok(numbers)
    }

    /// The number of the current database, if there is a complete one.
    pub fn current(&self) -> Option<u64> {
        self.databases.difference(&self.markers).max().copied()
    }

    /// The highest number in use, or zero if there is none.
    pub fn highest(&self) -> u64 {
        let all = self.databases.union(&self.markers);
        all.max().copied().unwrap_or(0)
    }
}

/// The path of the current database, if there is a complete one.
pub(super) fn current(dir: &Path) -> io::Result<Option<PathBuf>> {
    let number = Numbers::read(dir)?.current();
    Ok(number.map(|number| database_path(dir, number)))
}

/// Like [`current`], but fails if there is no complete database.
pub(super) fn require_current(dir: &Path) -> io::Result<PathBuf> {
    current(dir)?.ok_or_else(|| io::Error::other(format!("{} has no database", dir.display())))
}

/// Returns a number above all that are in use.
pub(super) fn unused_number(dir: &Path) -> io::Result<u64> {
    Ok(Numbers::read(dir)?.highest() + 1)
}

/// Returns an unused number after durably creating its marker, so that an incomplete database never
/// exists without one.
pub(super) fn mark_unused_number(dir: &Path) -> io::Result<u64> {
    let number = unused_number(dir)?;
    create_marker(dir, number)?;
    Ok(number)
}

/// Durably creates a marker, or empties an existing one.
pub(super) fn create_marker(dir: &Path, number: u64) -> io::Result<()> {
    File::create(marker_path(dir, number))?;
    sync_directory(dir)
}

pub(super) fn remove_marker(dir: &Path, number: u64) -> io::Result<()> {
    fs::remove_file(marker_path(dir, number))?;
    sync_directory(dir)
}

/// Atomically removes `dir`, if it exists.
pub(super) fn remove(dir: &Path) -> Result<(), EngineError> {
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

/// The name that `dir` has while it is being removed.
pub(super) fn removal_path(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(REMOVED_SUFFIX);
    PathBuf::from(name)
}

/// Finishes an interrupted removal of `dir`.
pub(super) fn finish_removal(dir: &Path) -> io::Result<()> {
    unless_missing(fs::remove_dir_all(removal_path(dir)))
}

/// Finishes the interrupted removals of the directories inside `dir`.
pub(super) fn finish_removals_in(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(REMOVED_SUFFIX) {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// Syncs `dir` and the directories below it, none of which may be removed meanwhile.
pub(super) fn sync_recursively(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            sync_recursively(&entry.path())?;
        }
    }
    sync_directory(dir)
}

/// Creates `to` as a copy of the directory `from`, with hard links in place of its files.
pub(super) fn link_recursively(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            link_recursively(&entry.path(), &target)?;
        } else {
            fs::hard_link(entry.path(), target)?;
        }
    }
    Ok(())
}
