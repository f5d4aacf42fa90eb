//! Unpacks a snapshot that is compressed with gzip or zip, as k3s, RKE and backup tools store them.

use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use flate2::read::MultiGzDecoder;
use standby_store::disk::disk_space;
use zip::ZipArchive;
use zip::result::ZipError;

use crate::limits::{UNPACK_ENTRIES_MAX, UNPACK_PREVIEW_BYTES};
use crate::state::Import;

#[derive(Debug, thiserror::Error)]
pub(super) enum UnpackError {
    #[error("cannot unpack the compressed file: {0}")]
    Io(#[from] io::Error),
    #[error("cannot unpack the zip file: {0}")]
    Zip(#[from] ZipError),
    #[error("the compressed file holds no snapshot of etcd; unpack a tar archive yourself")]
    NoSnapshot,
    #[error(
        "the zip file holds several snapshots, or more than {UNPACK_ENTRIES_MAX} files; unpack \
         the one to import"
    )]
    Ambiguous,
    #[error(
        "the compressed file unpacks to more than {0} bytes, which is half of the volume's free \
         space; use a larger volume"
    )]
    TooLarge(u64),
}

/// Whether `file` is meant as a snapshot of etcd, even if it is compressed or damaged.
#[must_use]
pub fn is_snapshot(file: File) -> bool {
    match read_content(&file, |_| Ok(())) {
        Ok(None) => Import::recognizes(file),
        other => !matches!(other, Err(UnpackError::NoSnapshot)),
    }
}

/// Returns `file`, or its content if it is compressed. That is a file without a name in `scratch`,
/// so no interruption leaves it behind. Half of the free space remains for the import.
pub(super) fn unpack(file: File, scratch: &Path) -> Result<File, UnpackError> {
    let copy = |content: &mut dyn Read| {
        copy_at_most(content, scratch, disk_space(scratch)?.free_bytes / 2)
    };
    Ok(read_content(&file, copy)?.unwrap_or(file))
}

/// Counts the bytes, because the size that an archive declares may be wrong.
fn copy_at_most(content: &mut dyn Read, dir: &Path, bytes_max: u64) -> Result<File, UnpackError> {
    let mut copy = tempfile::tempfile_in(dir)?;
    if io::copy(&mut content.take(bytes_max + 1), &mut copy)? > bytes_max {
        return Err(UnpackError::TooLarge(bytes_max));
    }
    Ok(copy)
}

/// Calls `read` with the snapshot in `file`. Returns `None` if `file` is not compressed.
fn read_content<T>(
    mut file: &File,
    read: impl FnOnce(&mut dyn Read) -> Result<T, UnpackError>,
) -> Result<Option<T>, UnpackError> {
    let mut magic = [0; 4];
    match file.read_exact_at(&mut magic, 0).map(|()| magic) {
        Ok([0x1f, 0x8b, ..]) => {
            if !starts_like_snapshot(MultiGzDecoder::new(file))? {
                return Err(UnpackError::NoSnapshot);
            }
            file.rewind()?;
            read(&mut MultiGzDecoder::new(file)).map(Some)
        }
        Ok([b'P', b'K', 3, 4]) => {
            let mut archive = ZipArchive::new(file)?;
            let index = find_snapshot(&mut archive)?;
            read(&mut archive.by_index(index)?).map(Some)
        }
        _ => Ok(None),
    }
}

/// RKE stores its cluster state next to the snapshot, and no name is fixed.
fn find_snapshot(archive: &mut ZipArchive<&File>) -> Result<usize, UnpackError> {
    if archive.len() > UNPACK_ENTRIES_MAX {
        return Err(UnpackError::Ambiguous);
    }
    let mut found = None;
    for index in 0..archive.len() {
        if starts_like_snapshot(archive.by_index(index)?)? && found.replace(index).is_some() {
            return Err(UnpackError::Ambiguous);
        }
    }
    found.ok_or(UnpackError::NoSnapshot)
}

fn starts_like_snapshot(content: impl Read) -> io::Result<bool> {
    let mut start = Vec::new();
    content.take(UNPACK_PREVIEW_BYTES).read_to_end(&mut start)?;
    Ok(Import::recognizes(start))
}

#[cfg(test)]
mod tests;
