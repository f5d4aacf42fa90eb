//! Amounts that count toward a total of the node for as long as they exist.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::{MEMORY_TINY_REQUEST_BYTES, MEMORY_UNRESERVED_BYTES};

/// An amount that is part of a total until this is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    total: Arc<AtomicU64>,
    amount: u64,
}

impl Counted {
    pub(crate) fn new(total: &Arc<AtomicU64>, amount: u64) -> Self {
        total.fetch_add(amount, Ordering::Relaxed);
        let total = Arc::clone(total);
        Self { total, amount }
    }

    /// Raises the amount, and returns the new total.
    fn add(&mut self, amount: u64) -> u64 {
        self.amount += amount;
        self.total.fetch_add(amount, Ordering::Relaxed) + amount
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.total.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

/// Memory taken from the share of requests until this is dropped.
#[derive(Debug)]
pub struct RequestMemory {
    counted: Counted,
    max: u64,
}

impl RequestMemory {
    /// Starts with no memory. `total` counts all requests, and may reach `max`.
    pub(super) fn new(total: &Arc<AtomicU64>, max: u64) -> Self {
        let counted = Counted::new(total, 0);
        Self { counted, max }
    }

    /// Takes `bytes` more, and returns whether they fit. Small requests may exceed the share, so
    /// that large ones cannot lock them out. A large request that is the only one always fits,
    /// because the size of a request has its own limit.
    pub fn grow(&mut self, bytes: u64) -> bool {
        let total = self.counted.add(bytes);
        let max = match self.bytes() {
            ..=MEMORY_TINY_REQUEST_BYTES => u64::MAX,
            own if own <= MEMORY_UNRESERVED_BYTES => self.max + self.max / 4,
            own => self.max.max(own),
        };
        total <= max
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.counted.amount
    }

    /// Returns all of this memory to the share.
    pub(crate) fn clear(&mut self) {
        self.counted = Counted::new(&self.counted.total, 0);
    }
}
