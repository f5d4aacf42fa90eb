//! The keys and offsets of one segment's records, delta-encoded at about four bytes each.

use super::format::{HEADER_BYTES, put_varint, take_varint};
use super::key::Key;
use crate::limits::RECORDS_PER_RESTART;

/// The encoding splits a key into its low bits, which count the changes within a revision, and the
/// rest. Both parts usually differ little from those of the previous key.
const LOW_BITS: u32 = 32;
const LOW_MASK: Key = (1 << LOW_BITS) - 1;

/// Where a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub key: Key,
    pub offset: u64,
    /// The number of records before it in its segment.
    pub ordinal: u32,
    pub value_bytes: u32,
}

impl Entry {
    /// The size of the whole record.
    pub const fn bytes(self) -> usize {
        HEADER_BYTES + self.value_bytes as usize
    }

    pub const fn end(self) -> u64 {
        self.offset + self.bytes() as u64
    }
}

/// A place between two entries, from which the next one can be decoded.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Place {
    /// The key of the entry before this place.
    previous: Key,
    /// The offset of the next record in its segment.
    offset: u64,
    ordinal: u32,
    /// The offset in the encoded index.
    at: u32,
}

impl Place {
    /// Decodes the next entry. Returns `None` at the end, and if the encoding is malformed.
    #[expect(
        clippy::inline_always,
        reason = "a lookup calls it in a loop, and only inlining keeps the place in registers"
    )]
    #[inline(always)]
    fn advance(&mut self, encoded: &[u8]) -> Option<Entry> {
        let mut rest = encoded.get(self.at as usize..)?;
        let high = take_varint(&mut rest)?;
        let low = take_varint(&mut rest)?;
        let base = match high {
            0 => self.previous,
            _ => (self.previous >> LOW_BITS).checked_add(high)? << LOW_BITS,
        };
        let entry = Entry {
            key: base.checked_add(low)?,
            offset: self.offset,
            ordinal: self.ordinal,
            value_bytes: take_varint(&mut rest)?.try_into().ok()?,
        };
        *self = Self {
            previous: entry.key,
            offset: entry.end(),
            ordinal: self.ordinal + 1,
            at: (encoded.len() - rest.len()).try_into().ok()?,
        };
        Some(entry)
    }
}

/// Ascending keys, with the sizes of their values.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    encoded: Vec<u8>,
    /// The place before every [`RECORDS_PER_RESTART`]th entry. A lookup starts decoding at one of them.
    restarts: Vec<Place>,
    first: Key,
    end: Place,
}

impl Index {
    /// Reverses [`Index::encoded`]. Returns `None` if the bytes are malformed.
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let mut index = Self {
            encoded: encoded.to_vec(),
            ..Self::default()
        };
        while (index.end.at as usize) < encoded.len() {
            index.extend_by_one()?;
        }
        index.restarts.shrink_to_fit();
        Some(index)
    }

    /// Adds a key above all others.
    pub fn push(&mut self, key: Key, value_bytes: usize) -> Entry {
        let previous = self.end.previous;
        let high = (key >> LOW_BITS) - (previous >> LOW_BITS);
        let low = if high == 0 {
            key - previous
        } else {
            key & LOW_MASK
        };
        for number in [high, low, value_bytes as u128] {
            put_varint(&mut self.encoded, number);
        }
        let entry = self.extend_by_one();
        entry.expect("keys ascend, and a value is smaller than 4 GiB")
    }

    /// Decodes the entry after `end`, and adds it to the index. Returns `None` if it is malformed or
    /// its key does not ascend.
    fn extend_by_one(&mut self) -> Option<Entry> {
        let before = self.end;
        let entry = self.end.advance(&self.encoded)?;
        if entry.ordinal.is_multiple_of(RECORDS_PER_RESTART) {
            self.restarts.push(before);
        }
        if entry.ordinal == 0 {
            self.first = entry.key;
        }
        (entry.ordinal == 0 || entry.key > before.previous).then_some(entry)
    }

    pub fn shrink_to_fit(&mut self) {
        self.encoded.shrink_to_fit();
        self.restarts.shrink_to_fit();
    }

    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    pub const fn first(&self) -> Key {
        self.first
    }

    pub const fn last(&self) -> Key {
        self.end.previous
    }

    pub const fn count(&self) -> u32 {
        self.end.ordinal
    }

    /// The size of all records.
    pub const fn bytes(&self) -> u64 {
        self.end.offset
    }

    /// Returns the entry after `place`, and moves past it.
    pub fn next(&self, place: &mut Place) -> Option<Entry> {
        place.advance(&self.encoded)
    }

    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        let mut place = Place::default();
        std::iter::from_fn(move || self.next(&mut place))
    }

    /// The first entry from `key` on, and the place after it.
    pub fn seek(&self, key: Key) -> Option<(Entry, Place)> {
        if key > self.last() {
            return None;
        }
        let after = self
            .restarts
            .partition_point(|restart| restart.previous < key);
        let mut place = *self.restarts.get(after.saturating_sub(1))?;
        loop {
            let entry = place.advance(&self.encoded)?;
            if entry.key >= key {
                return Some((entry, place));
            }
        }
    }

    pub fn find(&self, key: Key) -> Option<Entry> {
        let (entry, _) = self.seek(key)?;
        (entry.key == key).then_some(entry)
    }
}
