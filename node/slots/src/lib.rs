//! Limits the connections of a port in a way that idle connections cannot exploit.
//!
//! A port accepts first, and then asks for a slot. The connection is *unidentified* until the port
//! calls [`Slot::identify`], usually after a client certificate or a first request. When every slot is
//! taken, a new connection evicts the oldest unidentified one of the address that has most of them. So a
//! client that leaks connections displaces only its own, and identified connections are never closed.
//! Between two requests, a port can make a connection unidentified again with [`Slot::set_idle`].

mod accept;
mod log_limit;
pub mod probe_port;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

pub use self::accept::accept;
pub use self::log_limit::{LOG_WINDOW, LOG_WINDOW_LINES, LogLimit};

/// No connection is evicted before this age, so that a client has time to identify itself even if it
/// shares its address with a flood. It also limits how fast such a flood is accepted.
pub const EVICTION_AGE_MIN: Duration = Duration::from_millis(100);

/// The address of a client; `None` on a Unix socket.
pub type Source = Option<IpAddr>;

/// The connection slots of one or more ports. Clones share them.
#[derive(Clone, Debug)]
pub struct Slots {
    free: Arc<Semaphore>,
    unidentified: Arc<Mutex<Unidentified>>,
}

/// A connection's slot, which is freed when this is dropped.
#[derive(Debug)]
pub struct Slot {
    unidentified: Arc<Mutex<Unidentified>>,
    source: Source,
    /// Its key in `unidentified`, which changes only under that lock.
    serial: AtomicU64,
    eviction: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

/// The connections that may be evicted, by source and then in the order of their arrival.
#[derive(Debug, Default)]
struct Unidentified {
    by_source: HashMap<Source, BTreeMap<u64, Candidate>>,
    next_serial: u64,
}

#[derive(Debug)]
struct Candidate {
    idle_since: Instant,
    eviction: CancellationToken,
}

impl Slots {
    /// Creates `capacity` slots.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(capacity.min(Semaphore::MAX_PERMITS))),
            unidentified: Arc::default(),
        }
    }

    /// Whether every slot is taken.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.free.available_permits() == 0
    }

    /// Returns a slot for an accepted connection. Waits while identified connections hold them all.
    pub async fn acquire(&self, source: Source) -> Slot {
        loop {
            if let Some(slot) = self.try_acquire(source).await {
                return slot;
            }
            // The wait is limited, because another port may give the next free slot to an idle
            // connection, which can then be evicted.
            if let Some(permit) = self.wait_for_permit(EVICTION_AGE_MIN).await {
                return self.register(source, permit);
            }
        }
    }

    /// Like [`Self::acquire`], but returns `None` if identified connections hold every slot.
    pub async fn try_acquire(&self, source: Source) -> Option<Slot> {
        loop {
            if let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() {
                return Some(self.register(source, permit));
            }
            let retry_after = self.unidentified.lock().evict_one()?;
            if let Some(permit) = self.wait_for_permit(retry_after).await {
                return Some(self.register(source, permit));
            }
        }
    }

    async fn wait_for_permit(&self, limit: Duration) -> Option<OwnedSemaphorePermit> {
        let permit = timeout(limit, Arc::clone(&self.free).acquire_owned()).await;
        permit.ok()?.ok()
    }

    fn register(&self, source: Source, permit: OwnedSemaphorePermit) -> Slot {
        let eviction = CancellationToken::new();
        let candidate = Candidate {
            idle_since: Instant::now(),
            eviction: eviction.clone(),
        };
        Slot {
            unidentified: Arc::clone(&self.unidentified),
            source,
            serial: self.unidentified.lock().insert(source, candidate).into(),
            eviction,
            _permit: permit,
        }
    }
}

impl Slot {
    /// Exempts the connection from eviction.
    pub fn identify(&self) {
        let mut unidentified = self.unidentified.lock();
        unidentified.remove(self.source, self.serial.load(Ordering::Relaxed));
    }

    /// Allows the connection's eviction again, as if it had just been accepted.
    pub fn set_idle(&self) {
        let candidate = Candidate {
            idle_since: Instant::now(),
            eviction: self.eviction(),
        };
        let mut unidentified = self.unidentified.lock();
        let serial = unidentified.insert(self.source, candidate);
        unidentified.remove(self.source, self.serial.swap(serial, Ordering::Relaxed));
    }

    /// The token that is canceled when the connection must close. A new connection then waits for
    /// this slot to be dropped.
    #[must_use]
    pub fn eviction(&self) -> CancellationToken {
        self.eviction.clone()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.identify();
    }
}

impl Unidentified {
    fn insert(&mut self, source: Source, candidate: Candidate) -> u64 {
        let serial = self.next_serial;
        self.next_serial += 1;
        let of_source = self.by_source.entry(source).or_default();
        of_source.insert(serial, candidate);
        serial
    }

    fn remove(&mut self, source: Source, serial: u64) {
        if let Some(of_source) = self.by_source.get_mut(&source) {
            of_source.remove(&serial);
            if of_source.is_empty() {
                self.by_source.remove(&source);
            }
        }
    }

    /// Evicts the next connection if it is old enough, and returns how long to wait before the next
    /// attempt. Returns `None` if none may be evicted.
    fn evict_one(&mut self) -> Option<Duration> {
        // The source with the most connections goes first. In a tie, the oldest connection decides.
        let rank = |of_source: &BTreeMap<u64, Candidate>| {
            (of_source.len(), Reverse(of_source.keys().next().copied()))
        };
        let sources = self.by_source.iter();
        let (&source, of_source) = sources.max_by_key(|(_, of_source)| rank(of_source))?;
        let (&serial, oldest) = of_source.first_key_value()?;
        let remaining = EVICTION_AGE_MIN.saturating_sub(oldest.idle_since.elapsed());
        if !remaining.is_zero() {
            return Some(remaining);
        }
        oldest.eviction.cancel();
        self.remove(source, serial);
        Some(EVICTION_AGE_MIN)
    }
}

#[cfg(test)]
mod tests;
