//! The bytes of segments and of their list, as `docs/dev/disk-format.md` describes them.

use bytes::{Buf as _, BufMut as _, Bytes};

use super::key::{KEY_BYTES, Key, key_bytes, key_of};

pub(super) const VERSION: u32 = 1;
pub(super) const CHECKSUM_BYTES: usize = 4;
/// The size of a record's header: its checksum, the size of its value, and its key.
pub(in crate::engine) const HEADER_BYTES: usize = CHECKSUM_BYTES + 4 + KEY_BYTES;

/// The store's key for the list's header. The key of each listed segment is this prefix followed by
/// the segment's number.
pub(in crate::engine) const LIST_KEY: &[u8] = b"\0segments";
/// The first key after the list.
pub(super) const LIST_END: &[u8] = b"\0segmentt";

pub(super) fn put_varint(out: &mut Vec<u8>, mut number: u128) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

#[inline]
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<u128> {
    // A lookup in an index decodes dozens of numbers, nearly all of one or two bytes.
    let (number, rest) = match *bytes {
        [only @ 0..0x80, rest @ ..] => (u16::from(*only), rest),
        [low, high @ 0..0x80, rest @ ..] => (u16::from(low & 0x7f) | u16::from(*high) << 7, rest),
        _ => return take_long_varint(bytes),
    };
    *bytes = rest;
    Some(number.into())
}

#[cold]
fn take_long_varint(bytes: &mut &[u8]) -> Option<u128> {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let byte = *bytes.split_off_first()?;
        number |= u128::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}

/// A segment's number and an offset in it. Each checksum covers its block's address, so that data
/// in the wrong place does not verify.
pub(super) type Address = (u64, u64);

fn checksum((id, offset): Address, payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let address = u128::from(offset) << u64::BITS | u128::from(id);
    crc32c::crc32c_append(crc32c::crc32c(&address.to_le_bytes()), payload).to_le_bytes()
}

/// Appends a block: a checksum, followed by the `parts` that it covers.
pub(super) fn put_block(out: &mut Vec<u8>, address: Address, parts: &[&[u8]]) {
    let start = out.len();
    out.put_bytes(0, CHECKSUM_BYTES);
    for part in parts {
        out.extend_from_slice(part);
    }
    let (stored, payload) = out[start..].split_at_mut(CHECKSUM_BYTES);
    stored.copy_from_slice(&checksum(address, payload));
}

/// Returns the block's payload if its checksum is correct.
pub(super) fn verify_block(address: Address, block: &[u8]) -> Option<&[u8]> {
    let (stored, payload) = block.split_first_chunk()?;
    (*stored == checksum(address, payload)).then_some(payload)
}

pub(super) fn put_record(out: &mut Vec<u8>, address: Address, key: Key, value: &[u8]) {
    let size = u32::try_from(value.len()).expect("a value is smaller than 4 GiB");
    put_block(out, address, &[&size.to_le_bytes(), &key_bytes(key), value]);
}

/// Reads the key and the value's size from a record's header, without verifying them.
pub(super) fn header(record: &[u8]) -> Option<(Key, u32)> {
    let mut fields = record.get(CHECKSUM_BYTES..HEADER_BYTES)?;
    let value_bytes = fields.get_u32_le();
    Some((key_of(fields)?, value_bytes))
}

/// The key and the value of the record at the start of `bytes`, if it is intact.
pub(super) fn record(address: Address, bytes: &[u8]) -> Option<(Key, &[u8])> {
    let (key, value_bytes) = header(bytes)?;
    let record = bytes.get(..HEADER_BYTES + value_bytes as usize)?;
    verify_block(address, record)?;
    Some((key, &record[HEADER_BYTES..]))
}

/// The sizes of the two blocks after a sealed segment's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Footer {
    pub index_bytes: u32,
    /// Zero if there are no summaries.
    pub summaries_bytes: u32,
}

impl Footer {
    /// The offset and size of the index block, and then of the summaries if there are any.
    pub fn blocks(self, records_bytes: u64) -> impl Iterator<Item = (u64, usize)> {
        let summaries = records_bytes + u64::from(self.index_bytes);
        let blocks = [
            (records_bytes, self.index_bytes as usize),
            (summaries, self.summaries_bytes as usize),
        ];
        blocks.into_iter().filter(|(_, bytes)| *bytes > 0)
    }
}

/// One bit for each dead record, by its ordinal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dead {
    bits: Vec<u8>,
}

impl Dead {
    pub fn has(&self, ordinal: u32) -> bool {
        let byte = self.bits.get(ordinal as usize / 8);
        byte.is_some_and(|byte| byte & (1 << (ordinal % 8)) != 0)
    }

    pub fn count(&self) -> u32 {
        self.bits.iter().map(|byte| byte.count_ones()).sum()
    }

    pub fn add(&mut self, ordinal: u32) {
        let at = ordinal as usize / 8;
        self.bits.resize(self.bits.len().max(at + 1), 0);
        self.bits[at] |= 1 << (ordinal % 8);
    }
}

/// What the list says about a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub records_bytes: u64,
    pub count: u32,
    pub first: Key,
    pub last: Key,
    pub footer: Option<Footer>,
    pub dead: Dead,
}

impl Listed {
    pub fn key(id: u64) -> Bytes {
        [LIST_KEY, &id.to_be_bytes()].concat().into()
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u64_le(self.records_bytes);
        out.put_u32_le(self.count);
        out.put_u32_le(self.footer.map_or(0, |footer| footer.index_bytes));
        out.put_u32_le(self.footer.map_or(0, |footer| footer.summaries_bytes));
        out.put_slice(&key_bytes(self.first));
        out.put_slice(&key_bytes(self.last));
        out.put_slice(&self.dead.bits);
        out
    }

    /// Decodes a pair of the list, other than its header. Also returns the segment's number.
    pub fn decode(key: &[u8], mut value: &[u8]) -> Option<(u64, Self)> {
        let id = u64::from_be_bytes(key.strip_prefix(LIST_KEY)?.try_into().ok()?);
        let records_bytes = value.try_get_u64_le().ok()?;
        let count = value.try_get_u32_le().ok()?;
        let footer = Footer {
            index_bytes: value.try_get_u32_le().ok()?,
            summaries_bytes: value.try_get_u32_le().ok()?,
        };
        let listed = Self {
            records_bytes,
            count,
            footer: (footer.index_bytes > 0).then_some(footer),
            first: key_of(value.split_off(..KEY_BYTES)?)?,
            last: key_of(value.split_off(..KEY_BYTES)?)?,
            dead: Dead {
                bits: value.to_vec(),
            },
        };
        Some((id, listed))
    }
}

/// The list's header. The count shows whether a segment is missing from the list.
pub(super) fn list_header(count: usize) -> Vec<u8> {
    [&VERSION.to_le_bytes()[..], &(count as u64).to_le_bytes()].concat()
}

/// Fails if the list's header has a version that this build does not know.
pub(super) fn check_version(mut header: &[u8]) -> std::io::Result<()> {
    match header.try_get_u32_le() {
        Ok(version) if version > VERSION => Err(std::io::Error::other(format!(
            "the segments have format {version}, which is newer than this version supports ({VERSION})"
        ))),
        _ => Ok(()),
    }
}
