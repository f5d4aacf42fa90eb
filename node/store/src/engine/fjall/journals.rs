//! Keeps a start from truncating a damaged sealed journal.
//!
//! fjall treats any journal data it cannot decode as a torn tail, truncates the file and continues
//! with the next journal (fjall 3.1, `journal/reader.rs`). A sealed journal was fully synced, so
//! this is corruption, and it leaves a state that has the newest batch but misses earlier ones.
//! So each sealed journal is verified first. A damaged one stays as it is, for a salvage to read.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::batches;

/// Suffix of journals, as in `7.jnl`. The highest number is active and the others are sealed.
pub(super) const JOURNAL: &str = ".jnl";
/// Suffix of length links: `7-64012345.sealed` records that journal 7 had 64,012,345 bytes.
/// Versions up to 0.6.0 leave one behind if they have truncated that journal.
pub(super) const LENGTH_LINK: &str = ".sealed";
/// The active journal's sync mark. Version 0.1.0 takes this name for a length link and removes it,
/// so a rollback leaves no outdated mark.
pub(super) const MARK_FILE: &str = "synced-0.sealed";
const READ_BYTES: u16 = 1 << 15;

/// The number and path of the active journal.
pub(super) fn active(dir: &Path) -> io::Result<Option<(u64, PathBuf)>> {
    Ok(numbered(dir, JOURNAL)?.pop())
}

/// Fails with [`io::ErrorKind::InvalidData`] if a sealed journal is damaged or was truncated. Call it
/// before opening the database in `dir`.
pub(super) fn verify(dir: &Path) -> io::Result<()> {
    let mut sealed = numbered(dir, JOURNAL)?;
    sealed.pop();
    for (_, journal) in sealed {
        require_whole(
            &journal,
            batches::scan(&journal)?.bytes,
            used_bytes(&journal)?,
        )?;
    }
    for (expected_bytes, link) in numbered(dir, LENGTH_LINK)? {
        if !link.ends_with(MARK_FILE) {
            require_whole(&link, fs::metadata(&link)?.len(), expected_bytes)?;
            fs::remove_file(&link)?;
        }
    }
    Ok(())
}

fn require_whole(journal: &Path, intact_bytes: u64, expected_bytes: u64) -> io::Result<()> {
    if intact_bytes >= expected_bytes {
        return Ok(());
    }
    let file = journal.display();
    let message =
        format!("{file}: journal is corrupt after {intact_bytes} of {expected_bytes} bytes");
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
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
        if let used @ 1.. = crate::disk::used_len(&chunk) {
            return Ok(from + used as u64);
        }
    }
    Ok(0)
}
