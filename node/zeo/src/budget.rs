//! Bounds the memory that all connections take together.
//!
//! Each connection may buffer [`UNRESERVED_BYTES`] for each purpose. Beyond that, replies use the
//! node's [`Budget`], and everything else a [`Pool`]. The pools are separate, because a connection
//! may hold a part of one while it waits for another.

use std::sync::Arc;
use std::time::Duration;

use standby_interface::budget::Budget;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::limits::{
    CONTENDED_PAUSE, LARGE_MESSAGE_BYTES, LISTING_BYTES_MAX, MESSAGE_PAUSE, UNRESERVED_BYTES,
};

/// The division of the memory for clients.
#[derive(Debug)]
pub(crate) struct Memory {
    pub(crate) replies: Budget,
    /// Whether the process has a memory limit. Without one, clients only wait.
    pub(crate) is_limited: bool,
    /// Requests up to [`LARGE_MESSAGE_BYTES`], which must not wait behind a larger one.
    requests: Pool,
    large_requests: Pool,
    /// Changes and blobs that are not staged yet.
    pub(crate) drafts: Pool,
    /// Iterators, what they read ahead, and the transactions that an undo log has found.
    pub(crate) cursors: Pool,
    /// The indexes of the open transactions' objects.
    pub(crate) objects: Pool,
}

impl Memory {
    /// `buffer_bytes` is an eighth of the memory limit, or of what is assumed without one.
    pub(crate) fn new(buffer_bytes: u64, is_limited: bool) -> Self {
        let bounded = |bytes| Pool::new(if is_limited { bytes } else { u64::MAX });
        Self {
            replies: Budget::new(move || buffer_bytes),
            is_limited,
            requests: Pool::new(buffer_bytes / 4),
            large_requests: Pool::new(buffer_bytes / 2),
            drafts: Pool::new(buffer_bytes / 4),
            cursors: bounded(buffer_bytes / 8),
            objects: bounded(buffer_bytes * 4),
        }
    }

    /// The pool for a request of `bytes`; `None` if it needs no reservation.
    pub(crate) const fn for_request(&self, bytes: usize) -> Option<&Pool> {
        match bytes {
            ..=UNRESERVED_BYTES => None,
            _ if bytes <= LARGE_MESSAGE_BYTES => Some(&self.requests),
            _ => Some(&self.large_requests),
        }
    }

    /// The approximate size of a history or undo log reply.
    pub(crate) fn listing_bytes_max(&self) -> usize {
        let share = usize::try_from(self.replies.capacity() / 2).unwrap_or(usize::MAX);
        LISTING_BYTES_MAX.min(if self.is_limited { share } else { usize::MAX })
    }
}

/// Memory in units of [`UNRESERVED_BYTES`]. Sizes are rounded down, so the first unit is free.
#[derive(Debug)]
pub(crate) struct Pool {
    free: Arc<Semaphore>,
    units: u32,
    /// Each waiter holds a clone.
    waiters: Arc<()>,
}

/// A part of a [`Pool`], returned on drop.
#[derive(Debug, Default)]
pub(crate) struct Share(Option<OwnedSemaphorePermit>);

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes / UNRESERVED_BYTES).unwrap_or(u32::MAX)
}

impl Pool {
    fn new(bytes: u64) -> Self {
        let units = units(usize::try_from(bytes).unwrap_or(usize::MAX)).max(1);
        Self {
            free: Arc::new(Semaphore::new(units as usize)),
            units,
            waiters: Arc::default(),
        }
    }

    /// Whether `bytes` fit while nothing else is taken.
    pub(crate) fn can_hold(&self, bytes: usize) -> bool {
        units(bytes) <= self.units
    }

    /// Grows `share` to cover `bytes` if they fit, and returns whether it covers them.
    pub(crate) fn try_grow(&self, share: &mut Share, bytes: usize) -> bool {
        let held = (share.0.as_ref()).map_or(0, |it| units(it.num_permits() * UNRESERVED_BYTES));
        if units(bytes) <= held {
            return true;
        }
        let Ok(more) = Arc::clone(&self.free).try_acquire_many_owned(units(bytes) - held) else {
            return false;
        };
        match &mut share.0 {
            Some(permit) => permit.merge(more),
            empty => *empty = Some(more),
        }
        true
    }

    /// Waits for `bytes`, in order of arrival. More than the pool has takes all of it.
    pub(crate) fn take(&self, bytes: usize) -> impl Future<Output = Share> + use<> {
        let (waiter, free) = (Arc::clone(&self.waiters), Arc::clone(&self.free));
        let cost = units(bytes).min(self.units);
        async move {
            let permit = free.acquire_many_owned(cost).await;
            drop(waiter);
            Share(permit.ok())
        }
    }

    /// Resolves when a holder that has made no progress `since` has had enough time.
    pub(crate) async fn expire(&self, since: Instant) {
        let mut pause = Duration::ZERO;
        while pause < MESSAGE_PAUSE {
            pause += CONTENDED_PAUSE;
            sleep_until(since + pause).await;
            if Arc::strong_count(&self.waiters) > 1 {
                return;
            }
        }
    }
}
