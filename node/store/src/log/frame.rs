//! The encoding of one log entry, in a segment and on the wire. All numbers are little-endian.
//!
//! ```text
//!  0      4      8              16             24             32      36   37      40
//!  | size | crc  | index        | epoch        | segment      |durable|kind|0 0 0  | payload, 0..7 zeros
//! ```
//!
//! `crc` is a CRC-32C of everything except itself and the padding, seeded by the [`FrameContext`].
//! Each frame carries its segment's number, so stale frames in a recycled file are never taken for
//! current ones.

use bytes::{BufMut, Bytes};
use standby_core::{Entry, EntryKind, Epoch, Index, Position};

use crate::limits::FRAME_PAYLOAD_MAX_BYTES;

/// Size of a frame's header.
pub const FRAME_HEADER_BYTES: usize = 40;

/// Alignment of frames.
pub const FRAME_ALIGN_BYTES: usize = 8;

/// Offset of the segment number in a frame.
const SEGMENT_AT: usize = 24;

/// Binds a frame to the segment it was written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameContext {
    /// The segment's number; zero on the wire.
    pub segment: u64,
    /// The checksum's initial value.
    pub seed: u32,
}

impl FrameContext {
    /// The context of frames sent between nodes.
    pub const WIRE: Self = Self {
        segment: 0,
        seed: 0,
    };

    /// The context of a segment's frames. The salt is random, so a client cannot craft a payload
    /// that contains a valid frame.
    #[must_use]
    pub fn of_segment(segment: u64, salt: u64) -> Self {
        let seed =
            crc32c::crc32c_append(crc32c::crc32c(&segment.to_le_bytes()), &salt.to_le_bytes());
        Self { segment, seed }
    }
}

/// A decoded frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The log entry.
    pub entry: Entry,
    /// The segment offset below which all data was durable when the frame was written; zero on the
    /// wire.
    pub durable: u32,
    /// Encoded size, including padding.
    pub bytes: usize,
}

/// Why a frame could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The input ends before the frame does.
    #[error("frame is incomplete: {needed} bytes are needed")]
    Short {
        /// Bytes needed, counted from the start of the frame.
        needed: usize,
    },
    /// The payload size exceeds the limit.
    #[error(
        "frame has a payload size of {given} bytes, but the limit is {FRAME_PAYLOAD_MAX_BYTES}"
    )]
    TooLarge {
        /// The payload size in the header.
        given: usize,
    },
    /// The frame was written for another segment, or the bytes are not a frame.
    #[error("frame belongs to segment {given}, not {expected}")]
    Foreign {
        /// The segment number in the header.
        given: u64,
        /// The expected segment number.
        expected: u64,
    },
    /// The checksum is invalid.
    #[error("frame is damaged: its checksum does not match")]
    Damaged,
    /// The frame is intact, but this build does not know its entry kind.
    #[error("an entry of the unknown kind {kind}, written by a newer version")]
    UnknownKind {
        /// The kind in the header.
        kind: u8,
    },
}

/// Returns the encoded size of a frame with `payload` bytes of payload, including padding.
#[must_use]
pub const fn frame_bytes(payload: usize) -> usize {
    (FRAME_HEADER_BYTES + payload).next_multiple_of(FRAME_ALIGN_BYTES)
}

fn checksum(context: FrameContext, header_bytes: &[u8], payload: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(context.seed, &header_bytes[..4]);
    let crc = crc32c::crc32c_append(crc, &header_bytes[8..FRAME_HEADER_BYTES]);
    crc32c::crc32c_append(crc, payload)
}

/// Appends `entry` to `out` as a frame. For `durable`, see [`Frame::durable`].
///
/// # Panics
/// If the payload exceeds [`FRAME_PAYLOAD_MAX_BYTES`]. The log and the proposer check this first.
pub fn encode_frame(context: FrameContext, durable: u32, entry: &Entry, out: &mut impl BufMut) {
    let size = u32::try_from(entry.payload.len())
        .ok()
        .filter(|size| *size as usize <= FRAME_PAYLOAD_MAX_BYTES)
        .expect("payload sizes are checked before frames are written");
    let mut header_bytes = [0; FRAME_HEADER_BYTES];
    header_bytes[..4].copy_from_slice(&size.to_le_bytes());
    header_bytes[8..16].copy_from_slice(&entry.position.index.0.to_le_bytes());
    header_bytes[16..24].copy_from_slice(&entry.position.epoch.0.to_le_bytes());
    header_bytes[SEGMENT_AT..32].copy_from_slice(&context.segment.to_le_bytes());
    header_bytes[32..36].copy_from_slice(&durable.to_le_bytes());
    header_bytes[36] = entry.kind.as_byte();
    let crc = checksum(context, &header_bytes, &entry.payload);
    header_bytes[4..8].copy_from_slice(&crc.to_le_bytes());
    out.put_slice(&header_bytes);
    out.put_slice(&entry.payload);
    let padding = frame_bytes(entry.payload.len()) - FRAME_HEADER_BYTES - entry.payload.len();
    out.put_bytes(0, padding);
}

/// Decodes the frame at the start of `bytes` without copying its payload.
pub fn decode_frame(context: FrameContext, bytes: &Bytes) -> Result<Frame, FrameError> {
    let frame = check_frame(context, bytes)?;
    let payload = bytes.slice(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + frame.payload);
    let entry = Entry {
        position: frame.position,
        kind: frame.kind,
        payload,
    };
    Ok(Frame {
        entry,
        durable: frame.durable,
        bytes: frame.bytes,
    })
}

/// The header fields of a frame with a valid checksum.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameHeader {
    pub position: Position,
    pub kind: EntryKind,
    pub durable: u32,
    pub payload: usize,
    pub bytes: usize,
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("slice has eight bytes"))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("slice has four bytes"))
}

/// Returns the unverified segment number of the frame at the start of `bytes`, if they are long
/// enough.
pub(crate) fn peek_segment(bytes: &[u8]) -> Option<u64> {
    (bytes.len() >= SEGMENT_AT + 8).then(|| u64_at(bytes, SEGMENT_AT))
}

/// Like [`decode_frame`], but returns only the header.
pub(crate) fn check_frame(context: FrameContext, bytes: &[u8]) -> Result<FrameHeader, FrameError> {
    if bytes.len() < FRAME_HEADER_BYTES {
        return Err(FrameError::Short {
            needed: FRAME_HEADER_BYTES,
        });
    }
    let segment = u64_at(bytes, SEGMENT_AT);
    if segment != context.segment {
        return Err(FrameError::Foreign {
            given: segment,
            expected: context.segment,
        });
    }
    let payload = u32_at(bytes, 0) as usize;
    if payload > FRAME_PAYLOAD_MAX_BYTES {
        return Err(FrameError::TooLarge { given: payload });
    }
    let total = frame_bytes(payload);
    if bytes.len() < total {
        return Err(FrameError::Short { needed: total });
    }
    let body = &bytes[FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + payload];
    if checksum(context, &bytes[..FRAME_HEADER_BYTES], body) != u32_at(bytes, 4) {
        return Err(FrameError::Damaged);
    }
    let kind = bytes[36];
    let kind = EntryKind::from_byte(kind).ok_or(FrameError::UnknownKind { kind })?;
    Ok(FrameHeader {
        position: Position::new(Epoch(u64_at(bytes, 16)), Index(u64_at(bytes, 8))),
        kind,
        durable: u32_at(bytes, 32),
        payload,
        bytes: total,
    })
}

#[cfg(test)]
mod tests;
