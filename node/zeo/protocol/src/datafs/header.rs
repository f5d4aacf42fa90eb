//! The fixed-size headers, and back pointers.

use std::io;

use bytes::{Buf, BufMut, Bytes};

use super::{FileError, Magic, invalid};
use crate::limits::RECORD_BYTES_MAX;
use crate::{Oid, Tid};

/// The size of a back pointer, and of the length that ends a transaction.
pub(super) const WORD: u64 = 8;

/// Random access to the file.
pub(super) trait ReadAt {
    fn read_at(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    fn array_at<const N: usize>(&mut self, offset: u64) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_at(offset, &mut bytes).map(|()| bytes)
    }

    fn word_at(&mut self, offset: u64) -> io::Result<u64> {
        self.array_at(offset).map(u64::from_be_bytes)
    }

    fn bytes_at(&mut self, offset: u64, len: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; len];
        self.read_at(offset, &mut bytes).map(|()| bytes.into())
    }
}

pub(super) struct TransactionHeader {
    pub tid: Tid,
    /// The bytes from the header to the end of the last record.
    pub length: u64,
    pub status: u8,
    /// The sizes of the user name, the description and the extension.
    pub metadata: [u16; 3],
}

impl TransactionHeader {
    pub const LEN: u64 = 23;
    /// The offset of `length`.
    pub const LENGTH_AT: u64 = 8;

    pub fn read(file: &mut impl ReadAt, offset: u64) -> io::Result<Self> {
        let bytes = &mut &file.array_at::<23>(offset)?[..];
        Ok(Self {
            tid: Tid(bytes.get_u64()),
            length: bytes.get_u64(),
            status: bytes.get_u8(),
            metadata: [(); 3].map(|()| bytes.get_u16()),
        })
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        out.put_u64(self.tid.0);
        out.put_u64(self.length);
        out.put_u8(self.status);
        out.extend(self.metadata.into_iter().flat_map(u16::to_be_bytes));
    }

    /// The size of the header with the metadata.
    pub fn size(&self) -> u64 {
        Self::LEN + self.metadata.into_iter().map(u64::from).sum::<u64>()
    }
}

#[derive(Clone, Copy)]
pub(super) struct RecordHeader {
    pub oid: Oid,
    pub tid: Tid,
    /// The offset of the object's previous revision, or zero.
    pub previous: u64,
    /// The offset of the transaction.
    pub transaction: u64,
    /// Zero if a back pointer follows instead of data.
    pub data_len: usize,
}

impl RecordHeader {
    pub const LEN: u64 = 42;

    /// Reads the header of a record that must lie before `end`.
    pub fn read(file: &mut impl ReadAt, offset: u64, end: u64) -> Result<Self, FileError> {
        let room = end.saturating_sub(offset).saturating_sub(Self::LEN);
        if room == 0 {
            return invalid(offset, "the record header extends past its transaction");
        }
        let bytes = &mut &file.array_at::<42>(offset)?[..];
        let [oid, tid, previous, transaction] = [(); 4].map(|()| bytes.get_u64());
        let version_len = bytes.get_u16();
        let data_len = bytes.get_u64();
        if version_len != 0 {
            return invalid(
                offset,
                "the record is damaged or uses versions, which ZODB 3.9 removed",
            );
        }
        if data_len > room || (data_len == 0 && room < WORD) {
            return invalid(offset, "the record extends past its transaction");
        }
        let Some(data_len) = usize::try_from(data_len)
            .ok()
            .filter(|&len| len <= RECORD_BYTES_MAX)
        else {
            return Err(FileError::RecordTooLarge {
                oid: Oid(oid),
                tid: Tid(tid),
                bytes: data_len,
            });
        };
        Ok(Self {
            oid: Oid(oid),
            tid: Tid(tid),
            previous,
            transaction,
            data_len,
        })
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        let words = [self.oid.0, self.tid.0, self.previous, self.transaction];
        out.extend(words.into_iter().flat_map(u64::to_be_bytes));
        out.put_u16(0);
        out.put_u64(self.data_len as u64);
    }

    /// The size of the whole record.
    pub fn size(&self) -> u64 {
        Self::LEN
            + if self.data_len == 0 {
                WORD
            } else {
                self.data_len as u64
            }
    }

    /// Reads the data of this record, which is at `offset`, following back pointers. Also returns
    /// the record that the first of them points to.
    pub fn data(
        mut self,
        file: &mut impl ReadAt,
        mut offset: u64,
    ) -> Result<(Option<Bytes>, Option<Self>), FileError> {
        let mut restored = None;
        while self.data_len == 0 {
            let back = file.word_at(offset + Self::LEN)?;
            if back == 0 {
                return Ok((None, restored));
            }
            // A target must end before its pointer, so a chain cannot loop.
            self = match Self::read(file, back, offset) {
                Ok(target) if back > Magic::LEN && target.oid == self.oid => target,
                Err(error @ FileError::Io(_)) => return Err(error),
                _ => return invalid(offset, format!("no revision of {} is at {back}", self.oid)),
            };
            restored.get_or_insert(self);
            offset = back;
        }
        Ok((
            Some(file.bytes_at(offset + Self::LEN, self.data_len)?),
            restored,
        ))
    }
}
