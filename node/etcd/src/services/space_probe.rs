//! The state behind the automatic NOSPACE alarm.

use std::sync::atomic::{AtomicU64, Ordering};

/// The cost of the smallest write that needs space.
pub(super) const SMALLEST_WRITE_BYTES: u64 = 1;
/// A write without a cost is never refused.
const DISARMED: u64 = 0;

/// The size of the write that decides the automatic NOSPACE alarm, which is active while that write
/// would be refused. As in etcd, a refusal raises the alarm, and a disarm clears it until the next.
#[derive(Debug)]
pub(super) struct SpaceProbe(AtomicU64);

impl Default for SpaceProbe {
    fn default() -> Self {
        Self(AtomicU64::new(SMALLEST_WRITE_BYTES))
    }
}

impl SpaceProbe {
    pub fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Records the result of a write's quota check.
    pub fn record(&self, cost_bytes: u64, is_refused: bool) {
        let probe = if is_refused {
            cost_bytes
        } else {
            SMALLEST_WRITE_BYTES
        };
        // Every write comes here, so avoid the store.
        if cost_bytes > 0 && self.bytes() != probe {
            self.0.store(probe, Ordering::Relaxed);
        }
    }

    pub fn is_disarmed(&self) -> bool {
        self.bytes() == DISARMED
    }

    pub fn disarm(&self) {
        self.0.store(DISARMED, Ordering::Relaxed);
    }

    pub fn rearm(&self) {
        self.0.store(SMALLEST_WRITE_BYTES, Ordering::Relaxed);
    }
}
