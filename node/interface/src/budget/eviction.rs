//! Takes memory back from responses whose clients read too slowly, while other reads wait for it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use prometheus::IntCounter;
use tokio::time::Instant;

use super::Budget;
use crate::limits::{ABORT_AFTER, READER_BYTES_PER_S, RELEASE_AFTER};

/// The ways to take memory back, in the order in which they are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// Drop data that can be read again when the client continues.
    Release,
    /// Fail the response.
    Abort,
}

/// A response that holds memory until its client has read it.
pub trait Holder: Send + Sync {
    /// The memory that `eviction` would free. It is 0 unless the client is so far behind that
    /// [`Pace::allows`] the eviction.
    fn evictable(&self, eviction: Eviction, now: Instant) -> u64;

    /// A number that the holders of one connection share. By default, a connection has one holder.
    fn connection(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Carries out `eviction`. The memory must be free when this returns.
    fn evict(&self, eviction: Eviction);
}

/// How far a client is behind a reader of [`READER_BYTES_PER_S`]. Reading faster earns no credit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// The time at which such a reader would have reached the client's position, or `None` while there
    /// is nothing to read.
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
        self.budget.shared.holders.lock().by_id.remove(&self.id);
    }
}

impl Budget {
    /// Makes `holder` subject to eviction.
    #[must_use]
    pub fn register(&self, holder: Weak<dyn Holder>) -> Registration {
        let mut holders = self.shared.holders.lock();
        holders.next_id += 1;
        let id = holders.next_id;
        holders.by_id.insert(id, holder);
        let budget = self.clone();
        Registration { budget, id }
    }

    pub(super) fn eviction_counter(&self, eviction: Eviction) -> IntCounter {
        self.shared.evictions.with_label_values(&[eviction.label()])
    }

    /// Evicts the holders whose clients are behind, until no turn lacks memory. The connections that
    /// hold the most go first, each with its largest holder first.
    pub(super) fn evict(&self) {
        let holders: Vec<Arc<dyn Holder>> = {
            let holders = self.shared.holders.lock();
            holders.by_id.values().filter_map(Weak::upgrade).collect()
        };
        let now = Instant::now();
        for eviction in [Eviction::Release, Eviction::Abort] {
            let sized = holders
                .iter()
                .map(|holder| (holder.evictable(eviction, now), holder));
            let mut behind: Vec<_> = sized.filter(|(bytes, _)| *bytes > 0).collect();
            let mut by_connection: HashMap<usize, u64> = HashMap::new();
            for (bytes, holder) in &behind {
                *by_connection.entry(holder.connection()).or_default() += bytes;
            }
            behind.sort_by_cached_key(|(bytes, holder)| {
                let connection = holder.connection();
                Reverse((by_connection[&connection], connection, *bytes))
            });
            for (_, holder) in behind {
                // Releasing harms no client, so it continues while any read waits. Aborting stops as soon as
                // the next turn has its memory.
                let is_needed = match eviction {
                    Eviction::Release => self.waiting() > 0,
                    Eviction::Abort => self.shared.is_blocked.load(SeqCst),
                };
                if !is_needed {
                    return;
                }
                holder.evict(eviction);
                self.eviction_counter(eviction).inc();
            }
        }
    }
}
