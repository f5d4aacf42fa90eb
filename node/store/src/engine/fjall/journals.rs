//! Detects that opening a database truncated a sealed journal.
//!
//! fjall treats any journal data it cannot decode as a torn tail, truncates the file and continues
//! with the next journal (fjall 3.1, `journal/reader.rs`). A sealed journal was fully synced, so
//! this is corruption, and it leaves a state that has the newest batch but misses earlier ones.
//! Before opening, each sealed journal therefore gets a hard link whose name records its length.
//! The link survives a crash and the journal's removal, so a database that was truncated once never
//! opens again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::disk::sync_directory;

/// Suffix of journals, as in `7.jnl`. The highest number is active and the others are sealed.
pub(super) const JOURNAL: &str = ".jnl";
/// Suffix of length links: `7-64012345.sealed` records that journal 7 had 64,012,345 bytes.
pub(super) const LENGTH_LINK: &str = ".sealed";
/// The active journal's sync mark. Version 0.1.0 takes this name for a length link and removes it,
/// so a rollback leaves no outdated mark.
pub(super) const MARK_FILE: &str = "synced-0.sealed";
const READ_BYTES: u16 = 1 << 15;

/// The number and path of the active journal.
pub(super) fn active(dir: &Path) -> io::Result<Option<(u64, PathBuf)>> {
    Ok(numbered(dir, JOURNAL)?.pop())
}

/// Records the length of each sealed journal. Call before opening the database in `dir`.
pub(super) fn record_lengths(dir: &Path) -> io::Result<()> {
    let mut sealed = numbered(dir, JOURNAL)?;
    sealed.pop();
    for (number, journal) in sealed {
        let name = format!("{number}-{}{LENGTH_LINK}", used_bytes(&journal)?);
        match fs::hard_link(&journal, dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => sync_directory(dir)?,
        }
    }
    Ok(())
}

/// Call after opening the database. Fails with [`io::ErrorKind::InvalidData`] if this or an earlier
/// open truncated a journal.
pub(super) fn verify(dir: &Path) -> io::Result<()> {
    for (expected_bytes, link) in numbered(dir, LENGTH_LINK)? {
        if link.ends_with(MARK_FILE) {
            continue;
        }
        let actual_bytes = fs::metadata(&link)?.len();
        if actual_bytes < expected_bytes {
            let file = link.display();
            let message = format!(
                "{file}: journal is corrupt after {actual_bytes} of {expected_bytes} bytes"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        fs::remove_file(&link)?;
    }
    Ok(())
}

/// Lists the files whose names end in a number followed by `suffix`, sorted by that number.
pub(super) fn numbered(dir: &Path, suffix: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let number = |path: &Path| {
        let stem = path.file_name()?.to_str()?.strip_suffix(suffix)?;
        stem.rsplit('-').next()?.parse().ok()
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        found.extend(number(&path).map(|number| (number, path)));
    }
    found.sort();
    Ok(found)
}

/// Returns a journal's length without its preallocated trailing zeros.
fn used_bytes(journal: &Path) -> io::Result<u64> {
    let file = File::open(journal)?;
    let mut from = file.metadata()?.len();
    while from > 0 {
        let length = u16::try_from(from).map_or(READ_BYTES, |left| left.min(READ_BYTES));
        let mut chunk = vec![0; usize::from(length)];
        from -= u64::from(length);
        file.read_exact_at(&mut chunk, from)?;
        if let Some(last) = chunk.iter().rposition(|byte| *byte != 0) {
            return Ok(from + last as u64 + 1);
        }
    }
    Ok(0)
}
