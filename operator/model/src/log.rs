//! A log without payloads, packed into 16 bits as the number of entries per epoch.
//!
//! The counts identify the entries, because an epoch has one primary, a primary writes each index
//! once, and epochs in a log never decrease (V6). An epoch's first entry opens it, and the rest are
//! client writes. That each position is written once is not assumed: it is checked whenever an
//! epoch is opened.

use crate::state::Epoch;

/// Width of one epoch's count.
const BITS: u8 = 2;
/// Maximum number of entries per epoch: the opening entry and two writes.
pub const ENTRIES_MAX: u8 = 3;

/// A log, as the number of entries in each epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Log(pub u16);

/// The lowest epoch with a bit set.
fn first_epoch(bits: u16) -> Epoch {
    let [low, ..] = (bits.trailing_zeros() / u32::from(BITS)).to_le_bytes();
    low
}

impl Log {
    /// The number of entries from `epoch`.
    #[must_use]
    pub fn count(self, epoch: Epoch) -> u8 {
        let [low, _] = (self.0 >> (BITS * epoch)).to_le_bytes();
        low & ENTRIES_MAX
    }

    /// Returns this log with `count` entries from `epoch`.
    #[must_use]
    pub fn with(self, epoch: Epoch, count: u8) -> Self {
        let shift = BITS * epoch;
        let kept = self.0 & !(u16::from(ENTRIES_MAX) << shift);
        Self(kept | (u16::from(count & ENTRIES_MAX) << shift))
    }

    /// The epoch of the last entry, or zero if the log is empty.
    #[must_use]
    pub fn last_epoch(self) -> Epoch {
        (1..8).rev().find(|e| self.count(*e) > 0).unwrap_or(0)
    }

    /// The total number of entries.
    #[must_use]
    pub fn len(self) -> u8 {
        (1..8).map(|epoch| self.count(epoch)).sum()
    }

    /// Whether the log has no entries.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The longest common prefix of two logs.
    #[must_use]
    pub fn common_prefix(self, other: Self) -> Self {
        let differing = self.0 ^ other.0;
        if differing == 0 {
            return self;
        }
        let epoch = first_epoch(differing);
        let low = (1_u16 << (BITS * epoch)) - 1;
        let shorter = self.count(epoch).min(other.count(epoch));
        Self(self.0 & low).with(epoch, shorter)
    }

    /// Whether this log is a prefix of `other`.
    #[must_use]
    pub fn is_prefix_of(self, other: Self) -> bool {
        self.common_prefix(other) == self
    }

    /// The prefix that ends after `count` entries of `epoch`.
    #[must_use]
    pub fn up_to(self, epoch: Epoch, count: u8) -> Self {
        let low = (1_u16 << (BITS * epoch)) - 1;
        let shorter = self.count(epoch).min(count);
        Self(self.0 & low).with(epoch, shorter)
    }

    /// Extends this prefix of `whole` by the next entry. Returns `None` if the logs are equal.
    #[must_use]
    pub fn advance_toward(self, whole: Self) -> Option<Self> {
        let differing = self.0 ^ whole.0;
        if differing == 0 {
            return None;
        }
        let epoch = first_epoch(differing);
        Some(self.with(epoch, self.count(epoch) + 1))
    }

    /// The first `length` entries.
    #[must_use]
    pub fn first(self, length: u8) -> Self {
        let mut remaining = length;
        let mut log = Self::default();
        for epoch in 1..8 {
            let count = self.count(epoch).min(remaining);
            log = log.with(epoch, count);
            remaining -= count;
        }
        log
    }
}

#[cfg(test)]
mod tests;
