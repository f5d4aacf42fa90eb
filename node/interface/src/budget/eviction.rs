//! Takes memory back from responses whose clients read too slowly, while other reads wait for it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::Budget;
use crate::limits::{ABORT_AFTER, READER_BYTES_PER_S, RELEASE_AFTER};

/// The ways to take memory back, in the order in which they are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// Drop data that can be read again when the client continues.
    Release,
    /// Give up the response.
    Abort,
}

/// A response that holds memory until its client has read it.
pub trait Holder: Send + Sync {
    /// The memory that `eviction` would free; 0 unless the client is behind by [`Pace::allows`].
    fn evictable(&self, eviction: Eviction, now: Instant) -> u64;

    /// Frees that memory before it returns.
    fn evict(&self, eviction: Eviction);
}

/// How far a client is behind a reader of [`READER_BYTES_PER_S`]. Reading faster earns no credit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// When that reader would have been where the client is; `None` while there is nothing to read.
    due: Option<Instant>,
}

impl Pace {
    /// Records that the client was given `bytes` more.
    pub fn advance(&mut self, bytes: usize, now: Instant) {
        let earned = Duration::from_micros(bytes as u64 * 1_000_000 / READER_BYTES_PER_S);
        self.due = Some(self.due.map_or(now, |due| now.min(due + earned)));
    }

    /// Whether the client has nothing to read.
    #[must_use]
    pub const fn is_idle(self) -> bool {
        self.due.is_none()
    }

    /// Whether the client is far enough behind for `eviction`.
    #[must_use]
    pub fn allows(self, eviction: Eviction, now: Instant) -> bool {
        let grace = match eviction {
            Eviction::Release => RELEASE_AFTER,
            Eviction::Abort => ABORT_AFTER,
        };
        self.due.is_some_and(|due| now >= due + grace)
    }
}

#[derive(Default)]
pub(super) struct Holders {
    by_id: HashMap<u64, Weak<dyn Holder>>,
    next_id: u64,
}

/// Keeps a [`Holder`] subject to eviction until this is dropped.
#[derive(Debug)]
pub struct Registration {
    budget: Budget,
    id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.budget.0.holders.lock().by_id.remove(&self.id);
    }
}

impl Budget {
    /// Makes `holder` subject to eviction.
    #[must_use]
    pub fn register(&self, holder: Weak<dyn Holder>) -> Registration {
        let mut holders = self.0.holders.lock();
        holders.next_id += 1;
        let id = holders.next_id;
        holders.by_id.insert(id, holder);
        let budget = self.clone();
        Registration { budget, id }
    }

    /// The number of evictions of this kind so far.
    #[must_use]
    pub fn evictions(&self, eviction: Eviction) -> u64 {
        (self.0.evictions.with_label_values(&[eviction.label()])).get()
    }

    /// Evicts the largest holders until no turn lacks memory.
    pub(super) fn evict(&self, lacking: u64) {
        if lacking == 0 {
            return;
        }
        let holders: Vec<Arc<dyn Holder>> = {
            let holders = self.0.holders.lock();
            holders.by_id.values().filter_map(Weak::upgrade).collect()
        };
        let now = Instant::now();
        for eviction in [Eviction::Release, Eviction::Abort] {
            let sized = holders.iter().map(|it| (it.evictable(eviction, now), it));
            let mut behind: Vec<_> = sized.filter(|(bytes, _)| *bytes > 0).collect();
            behind.sort_by_key(|(bytes, _)| Reverse(*bytes));
            for (_, holder) in behind {
                // Releasing is harmless, so it also makes room for the turns after the next.
                let is_needed = match eviction {
                    Eviction::Release => self.waiting() > 0,
                    Eviction::Abort => self.0.is_blocked.load(SeqCst),
                };
                if !is_needed {
                    return;
                }
                holder.evict(eviction);
                (self.0.evictions.with_label_values(&[eviction.label()])).inc();
            }
        }
    }
}
