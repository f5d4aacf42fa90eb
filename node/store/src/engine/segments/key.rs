//! The keys of records. They have a fixed length, so they are handled as numbers.

use std::ops::{Bound, Range};

/// A record's key, as a big-endian number. Its last four bytes count changes within a revision.
pub(super) type Key = u128;

pub(in crate::engine) const KEY_BYTES: usize = 13;
const PADDING: usize = size_of::<Key>() - KEY_BYTES;

/// The key that `bytes` give when they are truncated or padded with zeros to a key's length.
fn padded(bytes: &[u8]) -> Key {
    let mut number = [0; size_of::<Key>()];
    let count = bytes.len().min(KEY_BYTES);
    number[PADDING..][..count].copy_from_slice(&bytes[..count]);
    Key::from_be_bytes(number)
}

/// Returns `None` if `bytes` do not have the length of a key.
pub(super) fn key_of(bytes: &[u8]) -> Option<Key> {
    (bytes.len() == KEY_BYTES).then(|| padded(bytes))
}

pub(super) fn key_bytes(key: Key) -> [u8; KEY_BYTES] {
    *key.to_be_bytes()
        .last_chunk()
        .expect("a `Key` has more bytes than that")
}

/// The keys between two bounds, which may be byte strings of any length.
pub(super) fn keys_between(from: Bound<&[u8]>, to: Bound<&[u8]>) -> Range<Key> {
    let at_least = |bytes: &[u8]| padded(bytes) + Key::from(bytes.len() > KEY_BYTES);
    let above = |bytes: &[u8]| padded(bytes) + Key::from(bytes.len() >= KEY_BYTES);
    let start = match from {
        Bound::Included(key) => at_least(key),
        Bound::Excluded(key) => above(key),
        Bound::Unbounded => 0,
    };
    let end = match to {
        Bound::Included(key) => above(key),
        Bound::Excluded(key) => at_least(key),
        Bound::Unbounded => Key::MAX,
    };
    start..end
}
