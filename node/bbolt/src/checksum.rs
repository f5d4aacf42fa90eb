//! The SHA-256 checksum that etcd appends to a database to make it a snapshot.

use aws_lc_rs::digest::{Context, SHA256};

use crate::error::Error;
use crate::limits::CHECKSUM_READ_BYTES;
use crate::source::Source;

/// The size of the checksum.
pub const CHECKSUM_BYTES: usize = 32;
/// A database's size is a multiple of this, which is how etcd detects the checksum.
const SECTOR_BYTES: u64 = 512;

/// The checksum of the bytes added so far.
pub struct Checksum(Context);

impl Default for Checksum {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Checksum {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the bytes to append.
    pub fn finish(self) -> [u8; CHECKSUM_BYTES] {
        let mut checksum = [0; CHECKSUM_BYTES];
        checksum.copy_from_slice(self.0.finish().as_ref());
        checksum
    }
}

pub(crate) const fn is_present(file_bytes: u64) -> bool {
    file_bytes % SECTOR_BYTES == CHECKSUM_BYTES as u64
}

/// Compares the last bytes of `source` with the checksum of the others.
pub(crate) fn verify(source: &dyn Source) -> Result<(), Error> {
    let end = source.size()?.saturating_sub(CHECKSUM_BYTES as u64);
    let mut buffer = vec![0; CHECKSUM_READ_BYTES];
    let mut checksum = Checksum::default();
    for offset in (0..end).step_by(CHECKSUM_READ_BYTES) {
        buffer.truncate(usize::try_from(end - offset).unwrap_or(usize::MAX));
        source.fill(&mut buffer, offset)?;
        checksum.update(&buffer);
    }
    let mut stored = [0; CHECKSUM_BYTES];
    source.fill(&mut stored, end)?;
    (stored == checksum.finish()).ok_or(Error::Checksum)
}
