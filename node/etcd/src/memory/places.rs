//! Ends the cycle in which evicted clients reconnect, and so evict others.
//!
//! When evictions are near, a new connection of a [large owner](super::ranking::Ranking::is_large) needs a
//! *place*, and gives it back if it closes by itself. Evictions thus use up the places, and then only one a
//! second returns. A connection that gets none is held unanswered, and does not compete for later ones. So those
//! go to new clients, which nothing else tells apart from evicted ones.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::charged::MEMORY_CONNECTION_BYTES;

/// A place returns after this many passes of the reclaimer.
pub(super) const PLACE_PASSES: u64 = 10;

/// The passes until all places have returned.
#[derive(Debug, Default)]
pub(super) struct Places(AtomicU64);

impl Places {
    /// The places' connections would fill a quarter of the reserve, which is more than a shortage leaves.
    pub fn take(&self, reserve_bytes: u64) -> bool {
        let max = reserve_bytes / 4 / MEMORY_CONNECTION_BYTES * PLACE_PASSES;
        let take = |taken| (taken < max - PLACE_PASSES).then_some(taken + PLACE_PASSES);
        self.0.try_update(Relaxed, Relaxed, take).is_ok()
    }

    pub fn advance(&self, passes: u64) {
        let advance = |taken: u64| Some(taken.saturating_sub(passes));
        let _ = self.0.try_update(Relaxed, Relaxed, advance);
    }
}
