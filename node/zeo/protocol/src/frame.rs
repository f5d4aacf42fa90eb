//! Framing: each message is a 4-byte big-endian length and that many bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::DecodeError;
use crate::limits::READ_BYTES_MIN;

const PREFIX: usize = 4;

/// Removes the first message from `buffer`, or returns `None` if it is incomplete.
///
/// Room for a long message grows as it arrives, so a length alone allocates little.
pub fn split(buffer: &mut BytesMut, max_bytes: usize) -> Result<Option<Bytes>, DecodeError> {
    let Some(prefix) = buffer.first_chunk::<PREFIX>() else {
        return Ok(None);
    };
    let size = u32::from_be_bytes(*prefix) as usize;
    if size > max_bytes {
        return Err(DecodeError::TooLarge {
            size,
            limit: max_bytes,
        });
    }
    let missing = (PREFIX + size).saturating_sub(buffer.len());
    if missing > 0 {
        if buffer.capacity() - buffer.len() < missing.min(READ_BYTES_MIN) {
            buffer.reserve(missing.min(buffer.len().max(READ_BYTES_MIN)));
        }
        return Ok(None);
    }
    buffer.advance(PREFIX);
    Ok(Some(buffer.split_to(size).freeze()))
}

/// Appends `payload` as one message.
pub fn write(out: &mut BytesMut, payload: &[u8]) {
    write_with(out, |out| out.put_slice(payload));
}

/// Appends what `payload` writes as one message.
pub(crate) fn write_with(out: &mut BytesMut, payload: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_u32(0);
    payload(out);
    let size = length(out.len() - start - PREFIX);
    out[start..start + PREFIX].copy_from_slice(&size.to_be_bytes());
}

/// A length as the formats store it. Nothing that the decoders accept comes near 4 GiB.
pub(crate) fn length(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}
