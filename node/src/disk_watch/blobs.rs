//! Measures the disk space of ZEO's blobs by walking their directory. The index does not have their
//! sizes, and the file system's own total may include the files of other volumes.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use crate::limits::{BLOB_MEASURE_MIN_MS, BLOB_MEASURE_REST_FACTOR};
use crate::replication::Shared;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Keeps [`Shared::blob_bytes`] current, from a thread of its own.
pub fn start(dir: PathBuf, shared: Arc<Shared>) -> io::Result<()> {
    let measure = move || {
        loop {
            let started = Instant::now();
            let measured = disk_usage(&dir);
            let measured =
                measured.inspect_err(|error| tracing::warn!(%error, "cannot measure the blobs"));
            *shared.disk.blob_bytes.lock() = measured.ok();
            let rest = started.elapsed() * BLOB_MEASURE_REST_FACTOR;
            thread::sleep(rest.max(Duration::from_millis(BLOB_MEASURE_MIN_MS)));
        }
    };
    thread::Builder::new()
        .name("blob-usage".into())
        .spawn(measure)
        .map(drop)
}

/// The disk space of `path` and everything below it. A file that a pack removes meanwhile counts as empty.
fn disk_usage(path: &Path) -> io::Result<u64> {
    let measure = || {
        let metadata = fs::symlink_metadata(path)?;
        // The length is a lower bound, because a file system that compresses or delays allocation reports
        // fewer blocks than a copy on another file system would need.
        let mut bytes = metadata.len().max(metadata.blocks() * BLOCK_BYTES);
        if metadata.is_dir() {
            for entry in fs::read_dir(path)? {
                bytes += disk_usage(&entry?.path())?;
            }
        }
        io::Result::Ok(bytes)
    };
    match measure() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        measured => measured,
    }
}
