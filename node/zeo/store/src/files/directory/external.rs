//! Writes blobs into a directory outside the store. It may hold the only copy of another site's blobs
//! under the same names, as in an import that leaves them in place. So no content there is ever lost,
//! and no name is ever missing or incomplete, wherever the process is killed.

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::{ignore_missing, sync_path};
use crate::limits::IO_BYTES;

/// The extension of a copy in progress. The replay after a kill replaces such a file.
const PARTIAL: &str = "partial";
/// The extension under which a file with other content is kept.
const REPLACED: &str = "replaced";

/// What a blob's name holds, compared with the new content.
#[derive(PartialEq, Eq)]
enum Existing {
    Same,
    /// The beginning of the new content, which a crash can leave.
    Prefix,
    Different,
}

/// Gives `to` the content of `from`. It is a copy, because the directory may be on another file system.
pub(super) fn install(from: &Path, to: &Path) -> io::Result<()> {
    let existing = ignore_missing(File::open(to))?;
    let existing = existing.map(|file| compare(file, from)).transpose()?;
    if existing == Some(Existing::Same) {
        return Ok(());
    }
    let partial = to.with_added_extension(PARTIAL);
    ignore_missing(fs::remove_file(&partial))?;
    fs::copy(from, &partial)?;
    // Clients must not change the file.
    fs::set_permissions(&partial, Permissions::from_mode(0o444))?;
    if existing.is_some() {
        sync_path(&partial)?;
    }
    if existing == Some(Existing::Different) {
        keep(to)?;
    }
    fs::rename(partial, to)
}

fn compare(existing: File, new: &Path) -> io::Result<Existing> {
    // After a failed sync, the page cache may have content that the disk lacks.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(&existing, 0, None, rustix::fs::Advice::DontNeed);
    let mut existing = BufReader::with_capacity(IO_BYTES, existing);
    let mut new = BufReader::with_capacity(IO_BYTES, File::open(new)?);
    loop {
        let (found, wanted) = (existing.fill_buf()?, new.fill_buf()?);
        let common = found.len().min(wanted.len());
        match (found.is_empty(), wanted.is_empty()) {
            (true, true) => return Ok(Existing::Same),
            (true, false) => return Ok(Existing::Prefix),
            (false, false) if found[..common] == wanted[..common] => {}
            (false, _) => return Ok(Existing::Different),
        }
        existing.consume(common);
        new.consume(common);
    }
}

/// Durably gives a file that is about to be replaced a second, unused name.
fn keep(path: &Path) -> io::Result<()> {
    let mut kept = path.with_added_extension(REPLACED);
    let mut number = 1;
    while kept.try_exists()? {
        number += 1;
        kept = path.with_added_extension(format!("{REPLACED}-{number}"));
    }
    // Not every file system has hard links.
    fs::hard_link(path, &kept).or_else(|_| fs::copy(path, &kept).map(drop))?;
    sync_path(&kept)?;
    path.parent().map_or(Ok(()), sync_path)?;
    tracing::warn!(
        kept = %kept.display(),
        "the blob directory had other content under a new blob's name; keeping that file"
    );
    Ok(())
}
