//! Decides whether the key index and the leases fit their share, and when a compaction must free some of it.

use std::sync::atomic::Ordering;

use super::{EtcdShares, Footprint, Memory, load};

impl Memory {
    /// Publishes the state's size.
    pub(crate) fn set_state(&self, state: Footprint, is_fully_compacted: bool) {
        let used = &self.used;
        used.pool.keys.store(state.total(), Ordering::Relaxed);
        used.tombstones.store(state.tombstones, Ordering::Relaxed);
        used.history.store(state.history(), Ordering::Relaxed);
        used.is_fully_compacted
            .store(is_fully_compacted, Ordering::Relaxed);
        used.pool.check();
    }

    /// The estimated memory of the key index and the leases.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        load(&self.used.pool.keys)
    }

    /// The smallest limit at which the state would not be [full](Memory::is_full).
    pub(crate) fn needed_limit(&self) -> u64 {
        let tombstones = load(&self.used.tombstones);
        EtcdShares::limit_for(self.state_bytes().saturating_sub(tombstones))
    }

    pub(crate) fn state_max(&self) -> u64 {
        self.share(|shares| shares.keys_bytes)
    }

    fn overdraft_bytes(&self) -> u64 {
        self.share(|shares| shares.overdraft_bytes)
    }

    /// Whether the state may not grow.
    ///
    /// Tombstones do not count at first. Deleting all keys and compacting leaves only them, and
    /// they can be compacted only after another write. They must not block that write.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let state = self.state_bytes();
        let max = self.state_max();
        let is_overdrawn = state.saturating_sub(max) >= self.overdraft_bytes();
        state.saturating_sub(load(&self.used.tombstones)) >= max
            || (is_overdrawn && !self.used.is_fully_compacted.load(Ordering::Relaxed))
    }

    /// Whether the state is over its share with tombstones that a compaction can free now.
    pub(crate) fn needs_tombstones_freed(&self) -> bool {
        self.state_bytes() >= self.state_max()
            && load(&self.used.tombstones) >= self.overdraft_bytes()
            && !self.used.is_fully_compacted.load(Ordering::Relaxed)
    }

    /// Whether at most an eighth of the state's share is left and a compaction is likely to free
    /// memory.
    pub(crate) fn needs_compaction(&self) -> bool {
        let max = self.state_max();
        let dead = load(&self.used.history) + load(&self.used.tombstones);
        self.state_bytes() >= max - max / 8 && dead >= max / 16
    }
}
