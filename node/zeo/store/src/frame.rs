//! The format of record files: a file header, then for each transaction a header frame and one
//! frame per record. Each frame ends in a CRC-32C. A record's checksum also covers its tid, which
//! detects an index entry that points to another revision.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use standby_store::scrub::{ScrubReader, damage};
use standby_zeo_protocol::{Oid, Tid};

use crate::command::Metadata;
use crate::decode::{Decoder, stored_len};
use crate::error::{Result, StoreError};

/// The start of each record file: a magic string and the format version.
pub(crate) const FILE_HEADER: &[u8; 16] = b"standby-zeo-rec\x01";
/// A prefix of this size determines a frame's length.
pub(crate) const PREFIX_BYTES: usize = 9 + Metadata::HEADER_BYTES;

const TRANSACTION: u8 = b'T';
const RECORD: u8 = b'R';
const RECORD_HEADER_BYTES: usize = 14;
const CHECKSUM_BYTES: usize = 4;

const HAS_DATA: u8 = 1;
const HAS_DATA_TXN: u8 = 2;
const HAS_BLOB: u8 = 4;

/// The size and checksum of a blob.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlobInfo {
    /// The size in bytes.
    pub size: u64,
    /// The CRC-32C of the contents.
    pub checksum: u32,
}

impl BlobInfo {
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.put_u64(self.size);
        out.put_u32(self.checksum);
    }

    pub(crate) fn decode(input: &mut Decoder) -> Result<Self> {
        Ok(Self {
            size: input.u64()?,
            checksum: input.u32()?,
        })
    }
}

/// One revision of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The object.
    pub oid: Oid,
    /// The transaction that wrote the revision.
    pub tid: Tid,
    /// The pickles; `None` if the transaction deleted the object.
    pub data: Option<Bytes>,
    /// The earlier transaction whose data an undo or a restore repeated.
    pub data_txn: Option<Tid>,
    /// The revision's blob.
    pub blob: Option<BlobInfo>,
}

impl Record {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let data = self.data.as_deref().unwrap_or_default();
        out.put_u8(RECORD);
        out.put_u64(self.oid.0);
        out.put_u8(
            (u8::from(self.data.is_some()) * HAS_DATA)
                | (u8::from(self.data_txn.is_some()) * HAS_DATA_TXN)
                | (u8::from(self.blob.is_some()) * HAS_BLOB),
        );
        out.put_u32(stored_len(data.len()));
        if let Some(tid) = self.data_txn {
            out.put_u64(tid.0);
        }
        if let Some(blob) = self.blob {
            blob.encode(out);
        }
        out.put_slice(data);
        out.put_u32(checksum(self.tid, &out[start..]));
    }

    /// Decodes and verifies a record frame of transaction `tid`.
    pub(crate) fn decode(frame: Bytes, tid: Tid) -> Result<Self> {
        let mut input = verified(frame, RECORD, tid)?;
        let oid = input.oid()?;
        let flags = input.u8()?;
        let len = input.u32()?;
        let data_txn = (flags & HAS_DATA_TXN != 0).then(|| input.tid());
        let blob = (flags & HAS_BLOB != 0).then(|| BlobInfo::decode(&mut input));
        let data = input.take(len)?;
        input.finish(Self {
            oid,
            tid,
            data: (flags & HAS_DATA != 0).then_some(data),
            data_txn: data_txn.transpose()?,
            blob: blob.transpose()?,
        })
    }
}

/// The frame that starts a transaction.
#[derive(Clone, Debug)]
pub(crate) struct Header {
    pub tid: Tid,
    pub metadata: Metadata,
}

impl Header {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_u8(TRANSACTION);
        out.put_u64(self.tid.0);
        self.metadata.encode(out);
        out.put_u32(checksum(Tid::ZERO, &out[start..]));
    }

    pub fn decode(frame: Bytes) -> Result<Self> {
        let mut input = verified(frame, TRANSACTION, Tid::ZERO)?;
        let tid = input.tid()?;
        let metadata = Metadata::decode(&mut input)?;
        input.finish(Self { tid, metadata })
    }
}

/// A decoded frame.
pub(crate) enum Frame {
    Header(Header),
    Record(Record),
}

impl Frame {
    /// Whether the frame that starts with `prefix` has the tag of a header.
    pub fn is_header(prefix: &[u8]) -> bool {
        prefix.first() == Some(&TRANSACTION)
    }

    /// The tid of the header or the oid of the record that starts with `prefix`.
    pub fn unverified_id(prefix: &[u8]) -> Option<u64> {
        Some(u64::from_be_bytes(*prefix.get(1..)?.first_chunk()?))
    }

    /// Decodes the next frame of a sequence. `tid` is that of the last header.
    pub fn decode(frame: Bytes, tid: Tid) -> Result<Self> {
        if Self::is_header(&frame) {
            Header::decode(frame).map(Self::Header)
        } else {
            Record::decode(frame, tid).map(Self::Record)
        }
    }
}

/// Turns a valid frame into the placeholder of a loss, and back. With its checksum inverted, a
/// placeholder is damage to every reader of every release, and yet can be parsed.
pub(crate) fn invert_checksum(frame: &[u8]) -> Bytes {
    let mut frame = frame.to_vec();
    for byte in frame.iter_mut().rev().take(CHECKSUM_BYTES) {
        *byte = !*byte;
    }
    frame.into()
}

/// The size of the frame that starts with `prefix`; `None` if that is not a frame.
pub(crate) fn frame_len(prefix: &[u8]) -> Option<usize> {
    let len_at = |at: usize| Some(u32::from_be_bytes(*prefix.get(at..)?.first_chunk()?) as usize);
    let len = match *prefix.first()? {
        TRANSACTION => PREFIX_BYTES + len_at(10)? + len_at(14)? + len_at(18)?,
        RECORD => record_head_bytes(*prefix.get(9)?) + len_at(10)?,
        _ => return None,
    };
    Some(len + CHECKSUM_BYTES)
}

/// Verifies the next frame, which must lie before `end`, and returns its blob. A header sets `tid`.
/// The frame is not buffered, because a damaged length could exhaust the memory.
pub(crate) fn verify_next(
    file: &mut ScrubReader<'_>,
    end: u64,
    tid: &mut Tid,
) -> io::Result<Option<(Oid, BlobInfo)>> {
    let at = file.offset();
    let mut head = Vec::new();
    let invalid = |what| damage(format!("the frame at byte {at} has a wrong {what}"));
    file.fill(&mut head, RECORD_HEADER_BYTES)?;
    let is_record = head[0] == RECORD;
    let id = (&head[1..]).get_u64();
    let flags = head[9];
    let (head_bytes, seed) = if is_record {
        (record_head_bytes(flags), *tid)
    } else {
        (PREFIX_BYTES, Tid::ZERO)
    };
    file.fill(&mut head, head_bytes)?;
    let len = frame_len(&head).filter(|len| at + *len as u64 <= end);
    let rest = len.ok_or_else(|| invalid("tag or length"))? - head_bytes - CHECKSUM_BYTES;
    let mut sum = checksum(seed, &head);
    file.stream(rest as u64, |piece| sum = crc32c::crc32c_append(sum, piece))?;
    file.fill(&mut head, head_bytes + CHECKSUM_BYTES)?;
    if !head.ends_with(&sum.to_be_bytes()) {
        return Err(invalid("checksum"));
    }
    if !is_record {
        *tid = Tid(id);
    }
    Ok((is_record && flags & HAS_BLOB != 0).then(|| {
        let mut blob = &head[record_head_bytes(flags & !HAS_BLOB)..];
        let size = blob.get_u64();
        let checksum = blob.get_u32();
        (Oid(id), BlobInfo { size, checksum })
    }))
}

/// The size of what precedes a record's data.
fn record_head_bytes(flags: u8) -> usize {
    let optional = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    RECORD_HEADER_BYTES + optional(HAS_DATA_TXN, 8) + optional(HAS_BLOB, 12)
}

fn checksum(tid: Tid, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&tid.to_bytes()), body)
}

/// Checks a frame's checksum and tag, and returns what lies between them.
fn verified(mut frame: Bytes, tag: u8, tid: Tid) -> Result<Decoder> {
    let intact = frame.split_last_chunk().is_some_and(|(body, stored)| {
        body.first() == Some(&tag) && checksum(tid, body) == u32::from_be_bytes(*stored)
    });
    if !intact {
        return Err(StoreError::damaged("a frame has a wrong checksum"));
    }
    frame.truncate(frame.len() - CHECKSUM_BYTES);
    let mut input = Decoder::new(frame, "record file");
    input.u8()?;
    Ok(input)
}
