//! The log's sync mark: a small file that says how far the log has been synced.
//!
//! A lost segment leaves a gap in the chain, unless it is the newest. Without the mark, a log whose
//! newest segment is lost, zeroed or replaced by an older copy would look like a valid, shorter log.
//!
//! The mark is overwritten after each sync of the log, and is never synced itself. So it is exact after
//! a process has died, may lag after a power loss, and is never ahead. It is compared by segment and
//! offset, which only grow. The index would not do, because a truncation lowers it.

use std::io;
use std::sync::Arc;

use standby_core::Index;

use crate::disk::{Disk, DiskFile};

/// The name sorts before the segments, so that a tool that copies a live log reads the mark first.
const FILE_NAME: &str = ".synced";
const FORMAT_VERSION: u32 = 1;
const MARK_BYTES: usize = 28;
const CHECKED_BYTES: usize = MARK_BYTES - 4;

/// The end of the durable log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SyncMark {
    pub segment: u64,
    pub offset: u32,
    /// The last entry before that offset.
    pub index: Index,
}

impl SyncMark {
    /// Returns `None` if the mark is missing, torn or of another version. It then proves nothing.
    pub fn read(disk: &dyn Disk) -> io::Result<Option<Self>> {
        let file = match disk.open(FILE_NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut bytes = [0; MARK_BYTES];
        file.read_at(&mut bytes, 0)?;
        Ok(Self::decode(&bytes))
    }

    fn encode(self) -> [u8; MARK_BYTES] {
        let mut bytes = [0; MARK_BYTES];
        bytes[..4].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes[4..12].copy_from_slice(&self.segment.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.offset.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.index.0.to_le_bytes());
        let checksum = crc32c::crc32c(&bytes[..CHECKED_BYTES]);
        bytes[CHECKED_BYTES..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; MARK_BYTES]) -> Option<Self> {
        let mark = Self {
            segment: u64::from_le_bytes(*bytes[4..].first_chunk()?),
            offset: u32::from_le_bytes(*bytes[12..].first_chunk()?),
            index: Index(u64::from_le_bytes(*bytes[16..].first_chunk()?)),
        };
        (mark.encode() == *bytes).then_some(mark)
    }
}

/// The open file of the mark.
#[derive(Default)]
pub(super) struct SyncMarkFile {
    /// `None` until the first write.
    file: Option<Arc<dyn DiskFile>>,
}

impl SyncMarkFile {
    /// Overwrites the mark. On a full disk the mark stays outdated without an error, because the node
    /// must keep running to free space.
    pub fn write(&mut self, disk: &dyn Disk, mark: SyncMark) -> io::Result<()> {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        let written = self
            .open(disk)
            .and_then(|file| file.write_at(&mark.encode(), 0));
        match written {
            Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => Ok(()),
            written => written,
        }
    }

    fn open(&mut self, disk: &dyn Disk) -> io::Result<&Arc<dyn DiskFile>> {
        let file = match self.file.take() {
            Some(file) => file,
            None => match disk.open(FILE_NAME) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(FILE_NAME)?,
                file => file?,
            },
        };
        Ok(self.file.insert(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_written_unchanged() {
        let fixture = include_bytes!("../../tests/fixtures/log-sync-mark-1");
        let mark = SyncMark {
            segment: 18,
            offset: 8_336,
            index: Index(70),
        };
        assert_eq!(SyncMark::decode(fixture), Some(mark));
        assert_eq!(mark.encode(), *fixture);
        assert_eq!(SyncMark::decode(&[0; MARK_BYTES]), None);
    }
}
