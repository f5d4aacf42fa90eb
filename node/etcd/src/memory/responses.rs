//! Sizes responses, their shared budget and their frames by the memory that is free.

use std::sync::Arc;

use standby_interface::budget::Budget;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Allowance, Charge, Memory, Purpose, Used, load};
use crate::limits::{
    BUDGET_BYTES, BUDGET_DEFAULT_BYTES, BUDGET_DIVISOR, FRAME_BYTES, FRAMES_DEFAULT_BYTES,
    INLINE_READS_MAX, MEMORY_PER_WRITE_BYTES,
};

/// Unwritten frames get the limit divided by this, as a cache does.
const MEMORY_FRAMES_DIVISOR: u64 = 32;

/// The values that waiting writes will return get the limit divided by this.
const MEMORY_RETURNED_DIVISOR: u64 = 16;

impl Used {
    /// The memory that a response may take if no other is in progress, beside the connections and
    /// `passing_bytes`; `None` without a limit. A state beyond its share, as after the limit was
    /// lowered, does not reduce it further, and so stays readable.
    fn response_max(&self, passing_bytes: u64) -> Option<u64> {
        let shares = self.pool.shares.as_ref()?;
        let unused_by_keys = shares.keys_bytes.saturating_sub(load(&self.pool.keys));
        let clients = self.pool.charged.lasting() + passing_bytes;
        let free = (shares.reserve_bytes / 2 + unused_by_keys).saturating_sub(clients);
        Some(free.max(*BUDGET_BYTES.start()))
    }
}

impl Memory {
    /// The memory that all responses and queued watch events share.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        self.budget.get_or_init(|| {
            let used = Arc::clone(&self.used);
            Budget::new(move || {
                let largest = used.response_max(used.pool.charged.passing());
                let share = largest.map(|bytes| bytes / BUDGET_DIVISOR);
                let bytes = share.unwrap_or(BUDGET_DEFAULT_BYTES);
                bytes.clamp(*BUDGET_BYTES.start(), *BUDGET_BYTES.end())
            })
        })
    }

    /// The memory that one response may take, unless it is a listing.
    pub(crate) fn response_max(&self) -> u64 {
        let passing_bytes = self.used.pool.charged.passing();
        self.used.response_max(passing_bytes).unwrap_or(u64::MAX)
    }

    /// The memory for one revision's watch events, or for the values that a write returns. It is half
    /// of [`Memory::response_max`], so that the values still fit later, when the write is applied.
    pub(crate) fn half_response_max(&self) -> u64 {
        (self.response_max() / 2).max(MEMORY_PER_WRITE_BYTES)
    }

    /// The allowance for the response of a write that is being applied. Applying cannot wait for
    /// memory, so it gets what is free now. Requests that arrived after its check do not count.
    pub(crate) fn write_response(&self) -> Allowance {
        let reserved = self.budget.get().map_or(0, Budget::reserved);
        let largest = self.used.response_max(0).unwrap_or(u64::MAX);
        let free = largest.saturating_sub(reserved);
        Allowance::up_to(free.max(MEMORY_PER_WRITE_BYTES))
    }

    /// Waits until a write may return values of `bytes`. They have a share of their own, because a write
    /// may wait for a standby, which reads must not. A write that exceeds the share takes all of it.
    pub(crate) async fn admit_returned_values(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let share = self.limit().map(|limit| limit / MEMORY_RETURNED_DIVISOR);
        let share = share.unwrap_or(BUDGET_DEFAULT_BYTES);
        let kib = |bytes: u64| u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX);
        let create = || Arc::new(Semaphore::new(kib(share) as usize));
        let permits = Arc::clone(self.used.returned_values.get_or_init(create));
        permits.acquire_many_owned(kib(bytes.min(share))).await.ok()
    }

    /// The permits for reading a range outside a turn.
    pub(crate) fn inline_reads(&self) -> &Semaphore {
        self.used
            .inline_reads
            .get_or_init(|| Semaphore::new(INLINE_READS_MAX))
    }

    /// Charges a buffer in which frames wait for their socket.
    pub(crate) fn count_frame(&self, bytes: usize) -> Charge {
        self.own_account().charge(Purpose::Frame, bytes as u64)
    }

    /// Whether unwritten frames take so little of their share that new ones have the largest size.
    pub(crate) fn has_large_frames(&self) -> bool {
        self.frame_bytes() == FRAME_BYTES[0]
    }

    /// The size of the next frame of a response. It shrinks as unwritten frames fill their share.
    pub(crate) fn frame_bytes(&self) -> usize {
        let share = self
            .limit()
            .map_or(FRAMES_DEFAULT_BYTES, |limit| limit / MEMORY_FRAMES_DIVISOR);
        let [large, medium, small] = FRAME_BYTES;
        let unwritten = self.charged(Purpose::Frame);
        if unwritten < share / 2 {
            large
        } else if unwritten < share {
            medium
        } else {
            small
        }
    }
}
