//! What the salvage of either layout needs: reads that survive bad sectors, and a description of
//! what was lost.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;

/// The unit in which a disk fails to read.
pub(super) const SECTOR_BYTES: usize = 4096;

/// A range of keys with unreadable changes. A key in it may be missing, outdated, or back after its
/// deletion.
#[derive(Clone, Debug)]
pub struct Gap {
    /// What is damaged.
    pub cause: String,
    /// The lowest key that may be affected.
    pub from: Bytes,
    /// The highest key that may be affected, if it is known.
    pub through: Option<Bytes>,
}

impl Gap {
    /// Whether a key with this prefix may be affected.
    #[must_use]
    pub fn touches(&self, prefix: &[u8]) -> bool {
        (self.from <= prefix || self.from.starts_with(prefix))
            && self
                .through
                .as_ref()
                .is_none_or(|through| *through >= prefix)
    }
}

/// Reads up to `bytes` from `offset`. Unreadable sectors become zeros, which fail any checksum.
pub(super) fn read_at(path: &Path, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let left = file.metadata()?.len().saturating_sub(offset);
    let mut buffer = vec![0; bytes.min(usize::try_from(left).unwrap_or(usize::MAX))];
    if file.read_exact_at(&mut buffer, offset).is_ok() {
        return Ok(buffer);
    }
    let mut rest = &mut buffer[..];
    let mut offset = offset;
    while !rest.is_empty() {
        let within = usize::try_from(offset % SECTOR_BYTES as u64).expect("below a sector");
        let (sector, later) = rest.split_at_mut(rest.len().min(SECTOR_BYTES - within));
        match file.read_exact_at(sector, offset) {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                sector.fill(0);
            }
            read => read?,
        }
        offset += sector.len() as u64;
        rest = later;
    }
    Ok(buffer)
}

/// Reads a whole file like [`read_at`]. A missing file reads as empty.
pub(super) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    match read_at(path, 0, usize::MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}
