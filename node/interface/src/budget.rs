//! The memory that all of a node's responses share, and the order in which large reads get it.
//!
//! A read reserves memory before it holds data, and the reservation ends once the response has been
//! written. A small read does not wait. A large one waits for a [`Turn`], and there are fewer turns
//! than CPUs. Large reads may fill only three quarters of the budget, so that the last quarter keeps
//! small reads and live events flowing. They keep their quarter if the budget shrinks below what the
//! large reads already hold.
//!
//! A client that does not read its response would keep the memory from all others. So while a turn
//! waits for memory, the [`Holder`]s whose clients are behind are evicted.
//!
//! A reservation is charged at most half of the budget, and is called oversized if it is larger. Only
//! one oversized reservation fits at a time. So a response that exceeds the whole budget is still
//! served, and smaller ones are served concurrently.

mod eviction;
mod metrics;
mod turns;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;

pub use eviction::{Eviction, Holder, Pace, Registration};
pub use metrics::longest_published_wait;
pub use turns::{Client, Group, Turn};

/// The memory for responses. Clones share it.
#[derive(Clone)]
pub struct Budget {
    shared: Arc<Shared>,
}

struct Shared {
    capacity: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The sum of what the reservations are charged. This is what the capacity limits.
    charged: AtomicU64,
    /// The part of `charged` that was granted with [`Priority::High`].
    charged_high: AtomicU64,
    /// The sum of the reservations' real sizes, which is larger while one is oversized.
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
    /// All that is free, and always a quarter of the budget. Small responses and live events have this
    /// priority.
    High,
    /// Three quarters of the budget, and no growth at all while a turn waits for memory.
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
        let shared = Arc::new(Shared {
            capacity: Box::new(capacity),
            charged: AtomicU64::new(0),
            charged_high: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            is_blocked: AtomicBool::new(false),
            turns: Mutex::new(turns::Queue::new(turns)),
            holders: Mutex::default(),
            evictions: metrics::eviction_counters(),
        });
        Self { shared }
    }

    /// The size of the budget in bytes.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        (self.shared.capacity)()
    }

    /// The total size of all reservations.
    #[must_use]
    pub fn reserved(&self) -> u64 {
        self.shared.reserved.load(SeqCst)
    }

    /// Whether the reservations exceed the budget by more than half, because it has shrunk or through
    /// [`Reservation::resize`].
    #[must_use]
    pub fn is_overdrawn(&self) -> bool {
        self.shared.charged.load(SeqCst) > self.capacity() / 2 * 3
    }

    /// An empty reservation.
    #[must_use]
    pub fn reservation(&self) -> Reservation {
        Reservation {
            budget: self.clone(),
            bytes: 0,
            charged: 0,
            charged_high: 0,
        }
    }

    /// What a reservation of `bytes` is charged.
    fn charge(&self, bytes: u64) -> u64 {
        bytes.min(self.capacity() / 2)
    }

    fn ceiling(&self, priority: Priority) -> u64 {
        let capacity = self.capacity();
        match priority {
            Priority::High => {
                let charged = self.shared.charged.load(SeqCst);
                let others = charged.saturating_sub(self.shared.charged_high.load(SeqCst));
                capacity.max(others + capacity / 4)
            }
            Priority::Low => capacity / 4 * 3,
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
    charged_high: u64,
}

impl Reservation {
    /// The reservation's size.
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
                budget.shared.is_blocked.load(SeqCst) && budget.charge(bytes) > self.charged
            }
        };
        let charged_before = self.charged;
        if must_wait || !self.grow_below(bytes, self.budget.ceiling(priority)) {
            return false;
        }
        if priority == Priority::High {
            let more = self.charged - charged_before;
            self.budget.shared.charged_high.fetch_add(more, SeqCst);
            self.charged_high += more;
        }
        true
    }

    /// Grows to `bytes` unless the total charge would exceed `ceiling`, and returns whether it did.
    fn grow_below(&mut self, bytes: u64, ceiling: u64) -> bool {
        let shared = &self.budget.shared;
        let more = self.budget.charge(bytes).saturating_sub(self.charged);
        let fits = |total: u64| Some(total + more).filter(|sum| more == 0 || *sum <= ceiling);
        if shared.charged.try_update(SeqCst, SeqCst, fits).is_err() {
            return false;
        }
        shared.reserved.fetch_add(bytes - self.bytes, SeqCst);
        self.bytes = bytes;
        self.charged += more;
        true
    }

    /// Sets the size, even if that exceeds the budget. Use it for data that is already in memory.
    pub fn resize(&mut self, bytes: u64) {
        if bytes > self.bytes {
            self.grow_below(bytes, u64::MAX);
        } else if bytes < self.bytes {
            let shared = &self.budget.shared;
            let charged = self.charged.min(bytes);
            shared.reserved.fetch_sub(self.bytes - bytes, SeqCst);
            shared.charged.fetch_sub(self.charged - charged, SeqCst);
            let freed_high = self.charged_high.saturating_sub(charged);
            shared.charged_high.fetch_sub(freed_high, SeqCst);
            self.bytes = bytes;
            self.charged = charged;
            self.charged_high -= freed_high;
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
