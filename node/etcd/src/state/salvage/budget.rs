//! Bounds the memory with which lost records are recovered from the log.
//!
//! The writes, the records that a replay needs, and the recovered values each get a share of the limit.
//! What does not fit is not recovered, and is reported like any other loss.

use std::cell::Cell;

/// A share is the memory limit divided by this. A replay copies its records, and no key index is in
/// memory meanwhile.
const SHARE_DIVISOR: u64 = 6;
/// The memory of a request, a compare or a record, besides its keys and values.
pub(super) const ITEM_BYTES: usize = 256;

pub(super) struct Budget {
    share_bytes: u64,
    was_exceeded: Cell<bool>,
}

impl Budget {
    pub fn within(memory_limit: Option<u64>) -> Self {
        Self {
            share_bytes: memory_limit.unwrap_or(u64::MAX) / SHARE_DIVISOR,
            was_exceeded: Cell::new(false),
        }
    }

    /// Whether `bytes` fit in one share.
    pub fn fits(&self, bytes: usize) -> bool {
        let fits = bytes as u64 <= self.share_bytes;
        self.was_exceeded.set(self.was_exceeded.get() || !fits);
        fits
    }

    /// Whether anything did not fit.
    pub fn was_exceeded(&self) -> bool {
        self.was_exceeded.get()
    }
}
