//! The last resort on a volume without inodes. Each blob object has a directory of its own, so
//! moving its blobs to the top of the blob directory frees an inode and loses nothing.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use standby_store::disk::disk_space;
use standby_zeo_protocol::{Oid, Tid};

use super::{at, ignore_missing, sync_file_system};
use crate::files::blob_path;
use crate::limits::{FLATTEN_DIRECTORIES, REWRITE_HEADROOM_BYTES};

const SUFFIX: &str = ".blob";

/// The flat path of a blob.
pub(super) fn path(blobs: &Path, oid: Oid, tid: Tid) -> PathBuf {
    blobs.join(format!("{oid}-{tid}{SUFFIX}"))
}

/// Empties and removes some directories.
pub(super) fn flatten(blobs: &Path) -> io::Result<()> {
    let mut directories = 0;
    flatten_below(blobs, blobs, 0, &mut directories).map_err(at(blobs))?;
    if directories > 0 {
        tracing::warn!(
            directories,
            "out of inodes; moved blobs out of their directories"
        );
        sync_file_system(blobs)?;
    }
    Ok(())
}

/// `oid` holds the bytes that the path of `directory` spells. A pack may remove anything meanwhile.
fn flatten_below(blobs: &Path, directory: &Path, oid: u64, removed: &mut u64) -> io::Result<()> {
    for entry in ignore_missing(fs::read_dir(directory))?
        .into_iter()
        .flatten()
    {
        let entry = entry?;
        let name = entry.file_name();
        let from = entry.path();
        let name = name.to_string_lossy();
        if let Some(tid) = name.strip_suffix(SUFFIX).and_then(number) {
            ignore_missing(fs::rename(from, path(blobs, Oid(oid), Tid(tid))))?;
        } else if let Some(byte) = number(&name) {
            flatten_below(blobs, &from, oid << 8 | byte, removed)?;
            *removed += u64::from(fs::remove_dir(from).is_ok());
        }
        if *removed >= FLATTEN_DIRECTORIES {
            break;
        }
    }
    Ok(())
}

/// Moves blobs back as far as inodes allow, because earlier builds know only the bushy layout.
/// Returns whether any remain.
pub(super) fn restore(blobs: &Path) -> io::Result<bool> {
    let mut moved = false;
    let mut remain = false;
    for entry in fs::read_dir(blobs).map_err(at(blobs))? {
        let entry = entry?;
        let Some((oid, tid)) = entry.file_name().to_str().and_then(parse) else {
            continue;
        };
        let space = disk_space(blobs)?;
        let to = blobs.join(blob_path(oid, tid));
        remain = space.inodes.are_low() || space.free_bytes < REWRITE_HEADROOM_BYTES;
        if remain {
            break;
        }
        to.parent()
            .map_or(Ok(()), fs::create_dir_all)
            .map_err(at(&to))?;
        fs::rename(entry.path(), &to).map_err(at(&to))?;
        moved = true;
    }
    if moved {
        sync_file_system(blobs)?;
    }
    Ok(remain)
}

fn parse(name: &str) -> Option<(Oid, Tid)> {
    let (oid, tid) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    Some((Oid(number(oid)?), Tid(number(tid)?)))
}

fn number(text: &str) -> Option<u64> {
    u64::from_str_radix(text.strip_prefix("0x")?, 16).ok()
}
