//! Bounds the memory that all connections take together.
//!
//! Each connection may buffer [`UNRESERVED_BYTES`] for each purpose. Beyond that, replies use the
//! node's [`Budget`], and everything else a [`Pool`]. The pools are separate, because a connection
//! may hold a part of one while it waits for another.

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use standby_interface::Limit;
use standby_interface::budget::Budget;
use standby_zeo_protocol::Exception;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::errors::{transaction_error, transient_error};
use crate::limits::{
    CONTENDED_PAUSE, LARGE_MESSAGE_BYTES, LISTING_BYTES_MAX, MEMORY_PER_BUILD_BYTES,
    SUSPENSION_MAX, UNRESERVED_BYTES,
};
use crate::shares::ZeoShares;

/// The memory for clients. [`ZeoShares`] says what each part is for.
#[derive(Debug)]
pub(crate) struct Pools {
    pub(crate) shares: ZeoShares,
    pub(crate) replies: Budget,
    /// The part of `replies` that batches of small replies may take. Those cannot be built again. They
    /// leave room for any turn, so they are never evicted, and a paused client keeps its connection.
    pub(crate) batches: Pool,
    /// The permits for building a reply without a turn.
    pub(crate) builds: Arc<Semaphore>,
    requests: Pool,
    large_requests: Pool,
    pub(crate) drafts: Pool,
    pub(crate) cursors: Pool,
    objects: Pool,
    /// The part of `objects` that the metadata of open transactions may take. It leaves room for a huge one.
    metadata: Pool,
}

impl Pools {
    pub(crate) fn new(shares: ZeoShares) -> Self {
        let bounded = |bytes| Pool::new(if shares.is_limited { bytes } else { u64::MAX });
        let builds = u16::try_from(shares.limit / MEMORY_PER_BUILD_BYTES).unwrap_or(u16::MAX);
        Self {
            shares,
            builds: Arc::new(Semaphore::new(builds.max(1).into())),
            replies: Budget::new(move || shares.replies),
            batches: Pool::new(shares.replies / 5),
            requests: Pool::new(shares.requests),
            large_requests: Pool::new(shares.large_requests),
            drafts: Pool::new(shares.drafts),
            cursors: bounded(shares.cursors),
            objects: bounded(shares.objects),
            metadata: bounded(shares.objects / 4),
        }
    }

    /// Grows `share` to cover `bytes` for a transaction's `objects`. A huge transaction counts as only
    /// three quarters of the pool. A second huge one then does not fit, but ordinary ones still do.
    pub(crate) fn reserve_objects(
        &self,
        share: &mut Share,
        bytes: usize,
        objects: usize,
    ) -> Result<(), Exception> {
        if self.shares.is_limited && bytes as u64 > self.shares.objects_alone {
            Limit::RequestSize.record(None);
            return Err(transaction_error(format!(
                "the server's memory limit allows no transaction with {objects} objects"
            )));
        }
        let pool_bytes = (self.objects.units as usize).saturating_mul(UNRESERVED_BYTES);
        if !self.objects.try_grow(share, bytes.min(pool_bytes / 4 * 3)) {
            return Err(taken_by_others());
        }
        Ok(())
    }

    /// Reserves `bytes` for the metadata of a transaction, which it keeps while it waits.
    pub(crate) fn reserve_metadata(&self, bytes: usize) -> Result<[Share; 2], Exception> {
        let [mut part, mut whole] = <[Share; 2]>::default();
        if self.metadata.try_grow(&mut part, bytes) && self.objects.try_grow(&mut whole, bytes) {
            Ok([part, whole])
        } else {
            Err(taken_by_others())
        }
    }

    /// Other memory for a request whose sender has paused, so that it blocks no other request. It leaves
    /// room for a huge transaction beside ordinary ones.
    pub(crate) fn set_aside(&self, bytes: usize) -> Option<Share> {
        let taken = self.objects.units as usize - self.objects.free.available_permits();
        let fits = (taken * UNRESERVED_BYTES + bytes) as u64 <= self.shares.objects / 8;
        let mut share = Share::default();
        (fits && self.objects.try_grow(&mut share, bytes)).then_some(share)
    }

    /// The pool for a request of `bytes`; `None` if it needs no reservation.
    pub(crate) const fn for_request(&self, bytes: usize) -> Option<&Pool> {
        match bytes {
            ..=UNRESERVED_BYTES => None,
            _ if bytes <= LARGE_MESSAGE_BYTES => Some(&self.requests),
            _ => Some(&self.large_requests),
        }
    }

    /// Waits until no large request is in memory, for work that may read records of any size.
    pub(crate) async fn take_for_large_records(&self) -> Share {
        self.large_requests.take(usize::MAX).await
    }

    /// The approximate size of a history or undo log reply.
    pub(crate) fn listing_bytes_max(&self) -> usize {
        if !self.shares.is_limited {
            return LISTING_BYTES_MAX;
        }
        let share = usize::try_from(self.replies.capacity() / 2).unwrap_or(usize::MAX);
        share.min(LISTING_BYTES_MAX)
    }
}

fn taken_by_others() -> Exception {
    Limit::RequestMemory.record(None);
    transient_error("other open transactions take the server's memory")
}

/// Memory in units of [`UNRESERVED_BYTES`]. Sizes are rounded down, so the first unit is free.
#[derive(Debug)]
pub(crate) struct Pool {
    free: Arc<Semaphore>,
    units: u32,
    waiters: Arc<AtomicUsize>,
}

/// A part of a [`Pool`], returned on drop.
#[derive(Debug, Default)]
pub(crate) struct Share(Option<OwnedSemaphorePermit>);

impl Share {
    /// The memory that it has taken from its pool.
    pub(crate) fn bytes(&self) -> usize {
        let units = self.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        units * UNRESERVED_BYTES
    }
}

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

    /// Grows `share` to cover `bytes` if they fit, and returns whether it covers them.
    pub(crate) fn try_grow(&self, share: &mut Share, bytes: usize) -> bool {
        let held = units(share.bytes());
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

    /// Waits for `bytes`, in order of arrival. A request for more than the pool has takes all of it.
    pub(crate) fn take(&self, bytes: usize) -> impl Future<Output = Share> + use<> {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        let waiter = DropGuard::new(Arc::clone(&self.waiters), |waiters| {
            waiters.fetch_sub(1, Ordering::Relaxed);
        });
        let free = Arc::clone(&self.free);
        let cost = units(bytes).min(self.units);
        async move {
            let permit = free.acquire_many_owned(cost).await;
            drop(waiter);
            Share(permit.ok())
        }
    }

    /// Resolves when a holder that last made progress at `since` must give up its share. That is after
    /// [`SUSPENSION_MAX`], or after [`CONTENDED_PAUSE`] if others are waiting.
    pub(crate) async fn expire(&self, since: Instant) {
        let mut pause = Duration::ZERO;
        while pause < SUSPENSION_MAX {
            pause += CONTENDED_PAUSE;
            sleep_until(since + pause).await;
            if self.waiters.load(Ordering::Relaxed) > 0 {
                break;
            }
        }
    }
}
