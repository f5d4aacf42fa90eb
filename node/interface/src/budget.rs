//! The memory that all of a node's responses share, and the order in which large reads get it.
//!
//! A read reserves memory before it holds data, and the reservation ends once the response has been
//! written. A small read does not wait. A large one waits for a [`Turn`], of which there are fewer
//! than CPUs, and may fill only three quarters of the budget. The rest keeps small reads and live
//! events flowing.
//!
//! A client that does not read its response would keep the memory from everyone else. So while a
//! turn waits for memory, the [`Holder`]s whose clients are behind are evicted.
//!
//! A reservation counts as at most half of the budget. Only one of that size fits at a time, so a
//! response that is larger than the budget is still served, and others are served beside it.

mod eviction;
mod metrics;
mod turns;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;

pub use eviction::{Eviction, Holder, Pace, Registration};
pub use turns::{Client, Turn};

/// The memory for responses. Clones share it.
#[derive(Clone)]
pub struct Budget(Arc<Shared>);

struct Shared {
    capacity: Box<dyn Fn() -> u64 + Send + Sync>,
    /// What the reservations count as.
    charged: AtomicU64,
    /// Their real size.
    reserved: AtomicU64,
    /// Whether the next turn waits for memory.
    is_blocked: AtomicBool,
    turns: Mutex<turns::Queue>,
    holders: Mutex<eviction::Holders>,
    evictions: prometheus::IntCounterVec,
}

/// How much of the budget a reservation may fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// All of it. For small responses and live events.
    High,
    /// Three quarters, and nothing while a turn waits for memory.
    Low,
}

impl Budget {
    /// Creates a budget of `capacity()` bytes, with a turn for every second CPU.
    pub fn new(capacity: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self::with_turns(cpus.div_ceil(2), capacity)
    }

    /// Like [`Budget::new`], with `turns` concurrent turns.
    pub fn with_turns(turns: usize, capacity: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared {
            capacity: Box::new(capacity),
            charged: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            is_blocked: AtomicBool::new(false),
            turns: Mutex::new(turns::Queue::new(turns)),
            holders: Mutex::default(),
            evictions: metrics::eviction_counters(),
        }))
    }

    /// The size of the budget in bytes.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        (self.0.capacity)()
    }

    /// The total size of all reservations.
    #[must_use]
    pub fn reserved(&self) -> u64 {
        self.0.reserved.load(SeqCst)
    }

    /// Whether memory that could not be refused has exceeded the budget by half.
    #[must_use]
    pub fn is_overdrawn(&self) -> bool {
        self.0.charged.load(SeqCst) > self.capacity() / 2 * 3
    }

    /// An empty reservation.
    #[must_use]
    pub fn reservation(&self) -> Reservation {
        Reservation {
            budget: self.clone(),
            bytes: 0,
            charged: 0,
        }
    }

    /// What a reservation of `bytes` counts as.
    fn charge(&self, bytes: u64) -> u64 {
        bytes.min(self.capacity() / 2)
    }

    fn ceiling(&self, priority: Priority) -> u64 {
        match priority {
            Priority::High => self.capacity(),
            Priority::Low => self.capacity() / 4 * 3,
        }
    }
}

impl std::fmt::Debug for Budget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} bytes", self.reserved(), self.capacity())
    }
}

/// Memory taken from a [`Budget`] until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Budget,
    bytes: u64,
    charged: u64,
}

impl Reservation {
    /// Its size.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Grows to at least `bytes` if they fit, and returns whether they did.
    pub fn try_grow_to(&mut self, bytes: u64, priority: Priority) -> bool {
        let budget = &self.budget;
        if bytes <= self.bytes {
            return true;
        }
        // Only a turn may start an oversized reservation, or two could exist.
        let is_oversized = budget.charge(bytes) < bytes;
        let must_wait = match priority {
            Priority::High => is_oversized,
            Priority::Low => {
                budget.0.is_blocked.load(SeqCst) && budget.charge(bytes) > self.charged
            }
        };
        !must_wait && self.grow_below(bytes, self.budget.ceiling(priority))
    }

    fn grow_below(&mut self, bytes: u64, ceiling: u64) -> bool {
        let shared = &self.budget.0;
        let more = self.budget.charge(bytes).saturating_sub(self.charged);
        let fits = |total: u64| Some(total + more).filter(|sum| more == 0 || *sum <= ceiling);
        if shared.charged.fetch_update(SeqCst, SeqCst, fits).is_err() {
            return false;
        }
        shared.reserved.fetch_add(bytes - self.bytes, SeqCst);
        (self.bytes, self.charged) = (bytes, self.charged + more);
        true
    }

    /// Sets its size, even beyond the budget: for data that is in memory already.
    pub fn resize(&mut self, bytes: u64) {
        if bytes > self.bytes {
            self.grow_below(bytes, u64::MAX);
        } else if bytes < self.bytes {
            let shared = &self.budget.0;
            let charged = self.charged.min(bytes);
            shared.reserved.fetch_sub(self.bytes - bytes, SeqCst);
            shared.charged.fetch_sub(self.charged - charged, SeqCst);
            (self.bytes, self.charged) = (bytes, charged);
            if shared.is_blocked.load(SeqCst) {
                self.budget.grant_turns();
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests;
