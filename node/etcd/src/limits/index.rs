//! The key index.

use std::ops::RangeInclusive;

/// A node of the index is split when it has this many keys or children.
pub const INDEX_NODE_ITEMS_MAX: usize = 64;
/// A node with fewer is merged with its neighbor.
pub const INDEX_NODE_ITEMS_MIN: usize = 16;
/// Maximum number of listings at past revisions whose count is remembered for their next page.
pub const INDEX_LISTINGS_MAX: usize = 64;
/// A listing with fewer keys left is not remembered.
pub const INDEX_LISTING_KEYS_MIN: u64 = 512;
/// Nor is one whose key and range end are longer.
pub const INDEX_LISTING_BYTES_MAX: usize = 8 << 10;
/// The index is rebuilt in batches of its own size divided by this. Two exist at a time.
pub const INDEX_LOAD_DIVISOR: u64 = 8;
/// The bounds of the size of those batches.
pub const INDEX_LOAD_BYTES: RangeInclusive<usize> = 1 << 20..=32 << 20;
/// A deletion of a range copies this much of its keys out of the index at a time.
pub const DELETE_KEYS_BYTES: usize = 256 << 10;
