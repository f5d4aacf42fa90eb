//! Reads a blob or a stage in chunks and verifies its checksum.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::{Result, StoreError};
use crate::files::{File, FileName};
use crate::frame::BlobInfo;
use crate::part::Part;
use crate::view::Shared;

/// An open blob.
pub struct Blob {
    shared: Arc<Shared>,
    name: FileName,
    file: Arc<dyn File>,
    expected: BlobInfo,
    read: BlobInfo,
    reports_damage: bool,
}

impl Blob {
    pub(crate) fn open(shared: &Arc<Shared>, name: FileName, expected: BlobInfo) -> Result<Self> {
        Ok(Self {
            shared: Arc::clone(shared),
            name,
            file: (shared.files.open(name)).map_err(|error| named(error.into(), name))?,
            expected,
            read: BlobInfo::default(),
            reports_damage: true,
        })
    }

    /// Checks the file's size, and stops reporting damage to the node.
    pub(super) fn inspected(mut self) -> Result<Self> {
        let name = self.name;
        let size = self.file.size()?;
        let expected = self.expected.size;
        if size < expected {
            let problem = format!("the blob has {size} of its {expected} bytes");
            return Err(named(StoreError::damaged(problem), name));
        }
        self.reports_damage = false;
        Ok(self)
    }

    /// Continues after a prefix that the receiver already has.
    pub(crate) fn skip(&mut self, prefix: BlobInfo) {
        if prefix.size <= self.expected.size {
            self.read = prefix;
        }
    }

    pub(crate) fn offset(&self) -> u64 {
        self.read.size
    }

    /// Whether all of it has been read.
    pub fn is_done(&self) -> bool {
        self.read.size == self.expected.size
    }

    /// The size in bytes.
    pub fn size(&self) -> u64 {
        self.expected.size
    }

    /// The CRC-32C of the contents that were committed.
    pub fn checksum(&self) -> u32 {
        self.expected.checksum
    }

    /// The next bytes; `None` at the end. A damaged blob fails instead of returning its last chunk.
    pub fn next_chunk(&mut self, max_bytes: usize) -> Result<Option<Bytes>> {
        let chunk = self.read_chunk(max_bytes);
        if self.reports_damage {
            self.shared.checked(chunk)
        } else {
            chunk
        }
    }

    /// Like [`Blob::next_chunk`], but damage is only returned.
    pub(crate) fn read_chunk(&mut self, max_bytes: usize) -> Result<Option<Bytes>> {
        let rest = usize::try_from(self.expected.size - self.read.size).unwrap_or(usize::MAX);
        if rest == 0 {
            return Ok(None);
        }
        let mut chunk = vec![0; rest.min(max_bytes.max(1))];
        let read = self.file.read_at(&mut chunk, self.read.size);
        read.map_err(|error| named(error.into(), self.name))?;
        self.read.extend(&chunk);
        if self.is_done() && self.read != self.expected {
            let error = StoreError::damaged("the file has a wrong checksum");
            return Err(named(error, self.name));
        }
        Ok(Some(chunk.into()))
    }
}

/// Adds the revision to an error from reading its blob.
fn named(error: StoreError, name: FileName) -> StoreError {
    match name {
        FileName::Blob(oid, tid) => error.reading(Part::revision(oid, tid)),
        FileName::Records(_) | FileName::Stage(_) => error,
    }
}
