//! Paced, sequential reads that bypass the page cache. A cached page would hide damage on the disk,
//! and cold data would evict what clients read.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::scan::Scan;
use crate::disk::evict;
use crate::limits::SCRUB_READ_BYTES;

/// Direct I/O needs the buffer, the offset and the length aligned to the disk's blocks.
const ALIGN_BYTES: usize = 4096;

/// The error for contents that fail a check.
pub fn damage(problem: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.into())
}

/// Reads a file from its start.
pub struct ScrubReader<'a> {
    file: File,
    size: u64,
    is_direct: bool,
    buffer: Vec<u8>,
    /// The part of `buffer` that was read and not consumed.
    unread: Range<usize>,
    offset: u64,
    scan: &'a mut dyn Scan,
}

impl<'a> ScrubReader<'a> {
    pub(super) fn open(path: &Path, scan: &'a mut dyn Scan) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self {
            size: file.metadata()?.len(),
            is_direct: set_direct(&file, true).is_ok(),
            file,
            buffer: vec![0; SCRUB_READ_BYTES + ALIGN_BYTES],
            unread: 0..0,
            offset: 0,
            scan,
        })
    }

    /// The file's size when it was opened.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The offset of the next byte.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The scan, for checking a file that this one refers to.
    pub fn scan(&mut self) -> &mut dyn Scan {
        self.scan
    }

    /// Passes the next `bytes` to `take` in pieces. It is damage if the file ends before.
    pub fn stream(&mut self, bytes: u64, mut take: impl FnMut(&[u8])) -> io::Result<()> {
        let end = self.offset.saturating_add(bytes);
        while self.offset < end {
            if self.unread.is_empty() {
                self.refill()?;
            }
            let wanted = usize::try_from(end - self.offset).unwrap_or(usize::MAX);
            let count = wanted.min(self.unread.len());
            take(&self.buffer[self.unread.start..][..count]);
            self.unread.start += count;
            self.offset += count as u64;
        }
        Ok(())
    }

    /// Appends the next bytes to `buffer` until it has `len`.
    pub fn fill(&mut self, buffer: &mut Vec<u8>, len: usize) -> io::Result<()> {
        let missing = len.saturating_sub(buffer.len()) as u64;
        self.stream(missing, |piece| buffer.extend_from_slice(piece))
    }

    fn refill(&mut self) -> io::Result<()> {
        let start = self.buffer.as_ptr().addr().wrapping_neg() % ALIGN_BYTES;
        let skipped = usize::try_from(self.offset % ALIGN_BYTES as u64).expect("below a block");
        let from = self.offset - skipped as u64;
        let count = loop {
            if !self.is_direct {
                evict(&self.file, from, NonZeroU64::new(SCRUB_READ_BYTES as u64));
            }
            let buffer = &mut self.buffer[start..][..SCRUB_READ_BYTES];
            match self.file.read_at(buffer, from) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The file system needs a larger alignment.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput && self.is_direct => {
                    set_direct(&self.file, false)?;
                    self.is_direct = false;
                }
                read => break read?,
            }
        };
        if count <= skipped {
            let offset = self.offset;
            return Err(damage(format!("the file is truncated at byte {offset}")));
        }
        self.unread = start + skipped..start + count;
        self.scan.pace(self.unread.len() as u64)
    }
}

#[cfg(target_os = "linux")]
fn set_direct(file: &File, direct: bool) -> io::Result<()> {
    let mut flags = rustix::fs::fcntl_getfl(file)?;
    flags.set(rustix::fs::OFlags::DIRECT, direct);
    Ok(rustix::fs::fcntl_setfl(file, flags)?)
}

#[cfg(target_vendor = "apple")]
fn set_direct(file: &File, direct: bool) -> io::Result<()> {
    Ok(rustix::fs::fcntl_nocache(file, direct)?)
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
fn set_direct(_: &File, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
