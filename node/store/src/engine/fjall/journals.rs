//! Notices when opening a database has cut a sealed journal short. Never reads what a journal says.
//!
//! The library takes whatever it cannot decode for a torn tail, cuts the file there and goes on with the next journal
//! (fjall 3.1, `journal/reader.rs`). But a sealed journal was synced as a whole, so that is damage, and leaves a state
//! that knows its newest batch and lacks earlier ones. So each gets a second name first, a witness, which says how long it
//! was. That outlasts a crash and the journal's removal: a database that was cut once never opens again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::disk::sync_directory;

/// `7.jnl`; the highest number is written to, the others are sealed.
const JOURNAL: &str = ".jnl";
/// `7-64012345.sealed`: journal 7 had so many bytes.
const WITNESS: &str = ".sealed";
const READ_BYTES: u16 = 1 << 15;

/// Before the database in `dir` is opened.
pub(super) fn witness(dir: &Path) -> io::Result<()> {
    let mut sealed = numbered(dir, JOURNAL)?;
    sealed.pop();
    for (number, journal) in sealed {
        let name = format!("{number}-{}{WITNESS}", used_bytes(&journal)?);
        match fs::hard_link(&journal, dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => sync_directory(dir)?,
        }
    }
    Ok(())
}

/// After it was opened; [`io::ErrorKind::InvalidData`] if a journal was cut, now or at an earlier opening.
pub(super) fn verify(dir: &Path) -> io::Result<()> {
    for (had_bytes, witness) in numbered(dir, WITNESS)? {
        let has_bytes = fs::metadata(&witness)?.len();
        if has_bytes < had_bytes {
            let file = witness.display();
            let what =
                format!("{file}: a journal is damaged after {has_bytes} of {had_bytes} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        fs::remove_file(&witness)?;
    }
    Ok(())
}

/// The files whose names end in a number and `suffix`, by that number.
fn numbered(dir: &Path, suffix: &str) -> io::Result<Vec<(u64, PathBuf)>> {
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

/// The length of a journal without the zeros that it was made with.
fn used_bytes(journal: &Path) -> io::Result<u64> {
    let file = File::open(journal)?;
    let mut from = file.metadata()?.len();
    while from > 0 {
        let length = u16::try_from(from).map_or(READ_BYTES, |left| left.min(READ_BYTES));
        let mut piece = vec![0; usize::from(length)];
        from -= u64::from(length);
        file.read_exact_at(&mut piece, from)?;
        if let Some(last) = piece.iter().rposition(|byte| *byte != 0) {
            return Ok(from + last as u64 + 1);
        }
    }
    Ok(0)
}
