//! Bounds the memory that large messages take on all connections together.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::LARGE_MESSAGE_BYTES;

/// Memory for one message, returned on drop.
pub(crate) type Reservation = OwnedSemaphorePermit;

/// Memory in units of [`LARGE_MESSAGE_BYTES`]. A message larger than the budget takes all of it.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    units: u16,
}

impl Budget {
    pub(crate) fn new(bytes: u64) -> Self {
        let units = u16::try_from(bytes / LARGE_MESSAGE_BYTES as u64)
            .unwrap_or(u16::MAX)
            .max(1);
        Self {
            free: Arc::new(Semaphore::new(units.into())),
            units,
        }
    }

    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        Arc::clone(&self.free)
            .try_acquire_many_owned(self.cost(bytes))
            .ok()
    }

    /// Waiters are served in order.
    pub(crate) async fn reserve(self, bytes: usize) -> Option<Reservation> {
        let cost = self.cost(bytes);
        self.free.acquire_many_owned(cost).await.ok()
    }

    /// A message is in memory twice: encoded, and as a record.
    fn cost(&self, bytes: usize) -> u32 {
        let units = u16::try_from(2 * bytes.div_ceil(LARGE_MESSAGE_BYTES)).unwrap_or(u16::MAX);
        units.min(self.units).into()
    }
}
