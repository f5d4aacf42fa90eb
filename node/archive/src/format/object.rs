//! The envelope of log objects and of the parts of base backups: compression, encryption and a
//! checksum. Objects are small, so each is checked whole before any of it is used.
//!
//! A trailer may follow the DEFLATE stream. Releases up to 0.10.0 stop reading at the stream's end.

use aws_lc_rs::aead::{Aad, Nonce};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use bytes::{Buf as _, BufMut as _, Bytes};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use standby_control::archive::WRONG_KEY;
use standby_interface::LEVEL_MAX;

use super::{Keys, VERSION, checksum};
use crate::error::{Error, Result};
use crate::limits::{COMPRESSION_SAMPLE_BYTES, OBJECT_MAX_BYTES};

const MAGIC: &[u8] = b"STBYARC\n";
const STORED: u8 = 0;
const DEFLATED: u8 = 1;
/// The magic, version, format level, payload size, compression and the length of the key's ID.
const FIXED_BYTES: usize = 22;
const SALT_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 32;
/// The header of a DEFLATE block that is not compressed, and the most that such a block holds.
const BLOCK_HEADER_BYTES: usize = 5;
const BLOCK_BYTES_MAX: usize = 0xffff;

/// Each key encrypts one object, so the nonce need not vary.
pub(super) fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

pub(super) fn associated_data(name: &str, header: &[u8]) -> Aad<Vec<u8>> {
    Aad::from([header, name.as_bytes()].concat())
}

/// Appends `payload` to `out` within its capacity, and returns whether that saved a tenth.
fn deflate(payload: &[u8], out: &mut Vec<u8>) -> bool {
    let before = out.len();
    let mut stream = Compress::new(Compression::fast(), false);
    let status = stream.compress_vec(payload, out, FlushCompress::Finish);
    matches!(status, Ok(Status::StreamEnd)) && out.len() - before <= payload.len() / 10 * 9
}

/// Compressing data that does not shrink takes longest.
fn may_shrink(payload: &[u8]) -> bool {
    let middle = payload.len() / 2;
    let sample = payload.get(middle..middle + COMPRESSION_SAMPLE_BYTES);
    sample.is_none_or(|sample| deflate(sample, &mut Vec::with_capacity(sample.len())))
}

/// Appends `payload` as a DEFLATE stream without compression (RFC 1951, section 3.2.4).
fn put_blocks(payload: &[u8], out: &mut Vec<u8>) {
    for block in payload.chunks(BLOCK_BYTES_MAX).chain([&[][..]]) {
        let size = u16::try_from(block.len()).expect("the chunks are that small");
        out.put_u8(block.is_empty().into());
        out.put_u16_le(size);
        out.put_u16_le(!size);
        out.put_slice(block);
    }
}

/// Encodes the object `name` without a trailer.
pub fn seal(name: &str, level: u32, payload: &[u8], keys: &Keys) -> Result<Bytes> {
    seal_with_trailer(name, level, payload, &[], keys)
}

/// Encodes the object `name`, whose payload may use format `level`.
///
/// # Panics
/// If the payload exceeds [`OBJECT_MAX_BYTES`], because no restore would read it.
pub fn seal_with_trailer(
    name: &str,
    level: u32,
    payload: &[u8],
    trailer: &[u8],
    keys: &Keys,
) -> Result<Bytes> {
    let id = keys.current().unwrap_or_default();
    let envelope = FIXED_BYTES + id.len() + SALT_BYTES + TAG_BYTES + CHECKSUM_BYTES;
    let blocks = payload.len().div_ceil(BLOCK_BYTES_MAX) + 1;
    let overhead = envelope + blocks * BLOCK_HEADER_BYTES + trailer.len();
    assert!(payload.len() + overhead <= OBJECT_MAX_BYTES, "{name} fits");
    let mut out = Vec::with_capacity(payload.len() + overhead);
    out.put_slice(MAGIC);
    out.put_u32_le(VERSION);
    out.put_u32_le(level);
    out.put_u32_le(u32::try_from(payload.len()).expect("the size was checked"));
    out.put_u8(DEFLATED);
    out.put_u8(u8::try_from(id.len()).expect("IDs are checked when they are read"));
    let mut salt = [0; SALT_BYTES];
    let failed = || Error::configuration("cannot encrypt");
    if !id.is_empty() {
        SystemRandom::new().fill(&mut salt).map_err(|_| failed())?;
        out.put_slice(id.as_bytes());
        out.put_slice(&salt);
    }
    let header_bytes = out.len();
    if !(may_shrink(payload) && deflate(payload, &mut out)) {
        out.truncate(header_bytes);
        if trailer.is_empty() {
            out[FIXED_BYTES - 2] = STORED;
            out.put_slice(payload);
        } else {
            put_blocks(payload, &mut out);
        }
    }
    out.put_slice(trailer);
    if !id.is_empty() {
        let key = keys.derive(id, &salt).and_then(|mut keys| keys.next());
        let key = key.ok_or_else(failed)?;
        let (header, body) = out.split_at_mut(header_bytes);
        let tag = key.seal_in_place_separate_tag(nonce(), associated_data(name, header), body);
        out.put_slice(tag.map_err(|_| failed())?.as_ref());
    }
    let checksum = checksum(name, &[&out]);
    out.put_slice(checksum.as_ref());
    Ok(out.into())
}

/// The ID of the key that an object's header names; `None` if it is not encrypted.
pub fn key_id(bytes: &[u8]) -> Option<&[u8]> {
    let (fixed, rest) = bytes.split_at_checked(FIXED_BYTES)?;
    rest.get(..usize::from(*fixed.last()?))
        .filter(|id| !id.is_empty())
}

/// Checks the object `name`, and returns its payload.
pub fn open(name: &str, bytes: Bytes, keys: &Keys) -> Result<Bytes> {
    Ok(open_with_trailer(name, bytes, keys)?.0)
}

/// Checks the object `name`, and returns its payload and its trailer, which may be empty.
pub fn open_with_trailer(name: &str, mut bytes: Bytes, keys: &Keys) -> Result<(Bytes, Vec<u8>)> {
    if bytes.len() < FIXED_BYTES + CHECKSUM_BYTES || !bytes.starts_with(MAGIC) {
        return Err(Error::damaged(name, "it is truncated or has no header"));
    }
    let stored = bytes.split_off(bytes.len() - CHECKSUM_BYTES);
    if checksum(name, &[&bytes]).as_ref() != stored {
        let what = "its checksum is wrong, so it was changed, truncated or renamed";
        return Err(Error::damaged(name, what));
    }
    let mut fields = &bytes[MAGIC.len()..];
    let version = fields.get_u32_le();
    let level = fields.get_u32_le();
    let size = fields.get_u32_le() as usize;
    let compression = fields.get_u8();
    let id_bytes = usize::from(fields.get_u8());
    if version != VERSION || compression > DEFLATED {
        return Err(Error::newer(name, format!("format version {version}")));
    }
    if level > LEVEL_MAX {
        return Err(Error::newer(name, format!("format level {level}")));
    }
    let body = match id_bytes {
        0 => bytes.split_off(FIXED_BYTES),
        _ => decrypt(name, &bytes, id_bytes, keys)?,
    };
    let payload = match compression {
        STORED => Some((body, Vec::new())),
        _ => inflate(&body, size),
    };
    let payload = payload.filter(|(payload, _)| payload.len() == size);
    payload.ok_or_else(|| Error::damaged(name, "its payload does not have the recorded size"))
}

fn decrypt(name: &str, bytes: &[u8], id_bytes: usize, keys: &Keys) -> Result<Bytes> {
    let header_bytes = FIXED_BYTES + id_bytes + SALT_BYTES;
    let Some((header, body)) = bytes.split_at_checked(header_bytes) else {
        return Err(Error::damaged(name, "its header is truncated"));
    };
    let (id, salt) = header[FIXED_BYTES..].split_at(id_bytes);
    let id = String::from_utf8_lossy(id);
    let wrong = |what: String| {
        let message = format!("the object {name} is encrypted with the key {id:?}, {what}");
        Error::new(WRONG_KEY, message)
    };
    let missing = || wrong(format!("but the given keys are {:?}", keys.ids()));
    let mut candidates = keys.derive(&id, salt).ok_or_else(missing)?;
    let opened = candidates.find_map(|key| {
        // A failed attempt destroys its buffer.
        let mut body = body.to_vec();
        let opened = key.open_in_place(nonce(), associated_data(name, header), &mut body);
        let size = opened.ok()?.len();
        Some(Bytes::from(body).slice(..size))
    });
    opened.ok_or_else(|| wrong("but the given key of that name differs".into()))
}

/// Never allocates more than `size`, and that only within the limit.
fn inflate(body: &[u8], size: usize) -> Option<(Bytes, Vec<u8>)> {
    let mut out = (size <= OBJECT_MAX_BYTES).then(|| Vec::with_capacity(size + 1))?;
    let mut stream = Decompress::new(false);
    let status = stream.decompress_vec(body, &mut out, FlushDecompress::Finish);
    let trailer = body.get(usize::try_from(stream.total_in()).ok()?..)?;
    matches!(status, Ok(Status::StreamEnd)).then(|| (out.into(), trailer.to_vec()))
}
