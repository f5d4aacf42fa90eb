//! Divides the process's memory limit among the key index, caches, requests and responses.
//!
//! The index is counted by an estimate and not by the allocator, so the count is the same on every
//! node and after a restart.

use std::ops::{Add, Sub};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::FjallOptions;

use crate::limits::{
    MEMORY_BLOCK_CACHE_MAX_BYTES, MEMORY_CACHE_DIVISOR, MEMORY_GENERATION_BYTES, MEMORY_KEY_BYTES,
    MEMORY_KEY_ROUNDING_BYTES_MAX, MEMORY_MEMTABLE_DIVISOR, MEMORY_OVERDRAFT_DIVISOR,
    MEMORY_PER_WATCHER_BYTES, MEMORY_PER_WRITE_BYTES, MEMORY_REQUESTS_DIVISOR,
    MEMORY_RESERVE_BYTES, MEMORY_RESERVE_DIVISOR, MEMORY_RESPONSES_RESERVE_DIVISOR,
    MEMORY_UNRESERVED_BYTES, MEMORY_VERSION_BYTES, RECORD_CACHE_BYTES,
};

/// The estimated memory of a part of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// Keys and leases, as if each key had one version.
    live: u64,
    /// Keys of which a compaction has left only their deletion.
    tombstones: u64,
    keys: u64,
    /// The generations of the keys whose versions are stored outside the tree.
    generations: u64,
    versions: u64,
}

impl Footprint {
    pub fn live(bytes: u64) -> Self {
        Self {
            live: bytes,
            ..Self::default()
        }
    }

    /// A key in the index, without its versions.
    pub fn key(key: &[u8], generations: usize) -> Self {
        let bytes = key.len() as u64;
        let rounding = (bytes / 3).min(MEMORY_KEY_ROUNDING_BYTES_MAX);
        Self {
            keys: 1,
            generations: generations as u64,
            ..Self::live(MEMORY_KEY_BYTES + bytes + rounding)
        }
    }

    /// Like [`Footprint::key`], for a key that has only its deletion.
    pub fn tombstone(key: &[u8]) -> Self {
        Self {
            tombstones: Self::key(key, 0).live,
            keys: 1,
            ..Self::default()
        }
    }

    pub fn versions(count: usize) -> Self {
        Self {
            versions: count as u64,
            ..Self::default()
        }
    }

    /// The versions beyond each key's first.
    fn history(self) -> u64 {
        (self.versions - self.keys) * MEMORY_VERSION_BYTES
            + self.generations * MEMORY_GENERATION_BYTES
    }

    pub fn total(self) -> u64 {
        self.live + self.tombstones + self.history()
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            live: with(self.live, other.live),
            tombstones: with(self.tombstones, other.tombstones),
            keys: with(self.keys, other.keys),
            generations: with(self.generations, other.generations),
            versions: with(self.versions, other.versions),
        }
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::add)
    }
}

impl Sub for Footprint {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, u64::sub)
    }
}

/// The process's memory limit and its use. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    limit: Option<u64>,
    used: Arc<Used>,
}

#[derive(Debug, Default)]
struct Used {
    state: AtomicU64,
    /// The parts of `state` that a compaction would free.
    tombstones: AtomicU64,
    history: AtomicU64,
    /// Whether the current revision is the compacted one.
    is_fully_compacted: AtomicBool,
    /// The value of `state` at the last compaction.
    at_compaction: AtomicU64,
    requests: Arc<AtomicU64>,
    responses: Arc<AtomicU64>,
}

fn load(bytes: &AtomicU64) -> u64 {
    bytes.load(Ordering::Relaxed)
}

/// The part of `limit` that the state must leave to everything else.
const fn reserve(limit: u64) -> u64 {
    limit / MEMORY_RESERVE_DIVISOR + MEMORY_RESERVE_BYTES
}

impl Memory {
    /// Divides `limit` bytes. Without a limit, nothing is refused and caches have their full size.
    #[must_use]
    pub fn new(limit: Option<u64>) -> Self {
        Self {
            limit: limit.map(|limit| limit.max(MEMORY_MIN_BYTES)),
            used: Arc::default(),
        }
    }

    /// The limit in bytes.
    #[must_use]
    pub const fn limit(&self) -> Option<u64> {
        self.limit
    }

    fn share(&self, divisor: u64) -> u64 {
        self.limit.map_or(u64::MAX, |limit| limit / divisor)
    }

    /// Fits the engine's cache and memtables to the limit.
    pub(crate) fn size_engine(&self, options: &FjallOptions) -> FjallOptions {
        let cache = |limit| MEMORY_BLOCK_CACHE_MAX_BYTES.min(limit / MEMORY_CACHE_DIVISOR);
        FjallOptions {
            cache_bytes: self.limit.map_or(options.cache_bytes, cache),
            memtable_bytes: (options.memtable_bytes).min(self.share(MEMORY_MEMTABLE_DIVISOR)),
            ..options.clone()
        }
    }

    pub(crate) fn record_cache_bytes(&self) -> usize {
        let share = usize::try_from(self.share(MEMORY_CACHE_DIVISOR));
        share.map_or(RECORD_CACHE_BYTES, |share| share.min(RECORD_CACHE_BYTES))
    }

    pub(crate) fn watchers_max(&self) -> usize {
        usize::try_from(self.share(MEMORY_PER_WATCHER_BYTES)).unwrap_or(usize::MAX)
    }

    /// Publishes the state's size.
    pub(crate) fn set_state(&self, state: Footprint, is_fully_compacted: bool) {
        let used = &self.used;
        used.state.store(state.total(), Ordering::Relaxed);
        used.tombstones.store(state.tombstones, Ordering::Relaxed);
        used.history.store(state.history(), Ordering::Relaxed);
        (used.is_fully_compacted).store(is_fully_compacted, Ordering::Relaxed);
    }

    /// The estimated memory of the key index and the leases.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        load(&self.used.state)
    }

    pub(crate) fn state_max(&self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| limit - reserve(limit))
    }

    /// Whether the state may not grow.
    ///
    /// Tombstones do not count at first. Deleting all keys and compacting leaves only them, and
    /// they can be compacted only after another write. They must not block that write.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let (state, max) = (self.state_bytes(), self.state_max());
        let is_overdrawn = state.saturating_sub(max) >= self.share(MEMORY_OVERDRAFT_DIVISOR);
        state.saturating_sub(load(&self.used.tombstones)) >= max
            || (is_overdrawn && !self.used.is_fully_compacted.load(Ordering::Relaxed))
    }

    /// Whether the state is over its share with tombstones that a compaction can free now.
    pub(crate) fn needs_tombstones_freed(&self) -> bool {
        self.state_bytes() >= self.state_max()
            && load(&self.used.tombstones) >= self.share(MEMORY_OVERDRAFT_DIVISOR)
            && !self.used.is_fully_compacted.load(Ordering::Relaxed)
    }

    pub(crate) fn record_compaction(&self, state: Footprint) {
        (self.used.at_compaction).store(state.total(), Ordering::Relaxed);
    }

    /// Whether the state has grown since the last compaction, and well past the size at which a
    /// primary refuses writes. That happens on a follower whose deletions lag behind the primary's.
    pub(crate) fn needs_sweep(&self) -> bool {
        let state = self.state_bytes();
        state > load(&self.used.at_compaction)
            && state.saturating_sub(self.state_max()) / 2 >= self.share(MEMORY_OVERDRAFT_DIVISOR)
    }

    /// Whether at most an eighth of the state's share is left and a compaction is likely to free
    /// memory.
    pub(crate) fn needs_compaction(&self) -> bool {
        let max = self.state_max();
        let dead = load(&self.used.history) + load(&self.used.tombstones);
        self.state_bytes() >= max - max / 8 && dead >= max / 16
    }

    /// An empty reservation for a request; `None` without a limit. A request that is alone always
    /// fits, because the request size limit bounds it.
    pub(crate) fn request(&self) -> Option<Reservation> {
        Some(Reservation {
            total: Arc::clone(&self.used.requests),
            max: self.limit? / MEMORY_REQUESTS_DIVISOR,
            fits_alone: true,
            small_bytes: MEMORY_UNRESERVED_BYTES,
            bytes: 0,
        })
    }

    /// An empty reservation for a response that is being built; `None` without a limit.
    pub(crate) fn response(&self) -> Option<Reservation> {
        let limit = self.limit?;
        let usable = limit - reserve(limit) / MEMORY_RESPONSES_RESERVE_DIVISOR;
        Some(Reservation {
            total: Arc::clone(&self.used.responses),
            // A state beyond its share, as after lowering the limit, must stay readable.
            max: usable - self.state_bytes().min(self.state_max()),
            fits_alone: false,
            small_bytes: MEMORY_UNRESERVED_BYTES,
            bytes: 0,
        })
    }

    /// Like [`Memory::response`], for a write that is being applied.
    pub(crate) fn write_response(&self) -> Option<Reservation> {
        let mut reservation = self.response()?;
        reservation.small_bytes = MEMORY_PER_WRITE_BYTES;
        Some(reservation)
    }

    /// Like [`Memory::write_response`], but leaves half of the free memory. It is for watch events,
    /// and for trying a write's reads, so that they still fit when it is applied.
    pub(crate) fn half_response(&self) -> Option<Reservation> {
        let mut reservation = self.write_response()?;
        reservation.max /= 2;
        Some(reservation)
    }
}

/// Memory taken from a shared budget until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    total: Arc<AtomicU64>,
    max: u64,
    fits_alone: bool,
    /// The size up to which it always fits.
    small_bytes: u64,
    bytes: u64,
}

impl Reservation {
    /// Takes `bytes` more, and returns whether they fit. A small reservation always does, so that
    /// large requests cannot lock out the others.
    pub fn grow(&mut self, bytes: u64) -> bool {
        self.bytes += bytes;
        let total = self.total.fetch_add(bytes, Ordering::Relaxed) + bytes;
        total <= self.max || self.is_small() || (self.fits_alone && total == self.bytes)
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) const fn is_small(&self) -> bool {
        self.bytes <= self.small_bytes
    }

    /// Returns all but `bytes` to the budget.
    pub(crate) fn shrink_to(&mut self, bytes: u64) {
        let excess = self.bytes.saturating_sub(bytes);
        self.bytes -= excess;
        self.total.fetch_sub(excess, Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
