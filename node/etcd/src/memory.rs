//! Divides the process's memory limit among the key index, caches, requests and responses.
//!
//! The index is counted by an estimate and not by the allocator, so the count is the same on every
//! node and after a restart.

mod allowance;

use std::ops::{Add, Sub};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use standby_interface::budget::Budget;
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::FjallOptions;
use tokio::sync::Semaphore;

use crate::limits::{
    BUDGET_BYTES, BUDGET_DEFAULT_BYTES, BUDGET_DIVISOR, FRAME_BYTES, FRAMES_DEFAULT_BYTES,
    INLINE_READS_MAX, MEMORY_BLOCK_CACHE_MAX_BYTES, MEMORY_CACHE_DIVISOR, MEMORY_CALL_BYTES,
    MEMORY_CONNECTION_BYTES, MEMORY_FRAMES_DIVISOR, MEMORY_GENERATION_BYTES, MEMORY_KEY_BYTES,
    MEMORY_KEY_ROUNDING_BYTES_MAX, MEMORY_MEMTABLE_DIVISOR, MEMORY_OVERDRAFT_DIVISOR,
    MEMORY_PER_CALL_BYTES, MEMORY_PER_SLOT_BYTES, MEMORY_PER_WAITING_READ_BYTES,
    MEMORY_PER_WATCHER_BYTES, MEMORY_PER_WRITE_BYTES, MEMORY_REQUESTS_DIVISOR,
    MEMORY_RESERVE_BYTES, MEMORY_RESERVE_DIVISOR, MEMORY_RESPONSES_RESERVE_DIVISOR,
    MEMORY_TINY_REQUEST_BYTES, MEMORY_UNRESERVED_BYTES, MEMORY_VERSION_BYTES, RECORD_CACHE_BYTES,
    REFUSALS_MAX, SLOTS_PER_CONNECTION_MIN,
};

pub use allowance::Allowance;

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
    /// Created on first use, because most instances serve no clients.
    budget: Arc<OnceLock<Budget>>,
    inline_reads: Arc<OnceLock<Semaphore>>,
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
    connections: Arc<AtomicU64>,
    calls: Arc<AtomicU64>,
    slots: Arc<AtomicU64>,
    refusals: Arc<AtomicU64>,
    has_refused: AtomicBool,
    /// The size of the frames that connections have taken but not written.
    frames: Arc<AtomicU64>,
}

impl Used {
    /// The memory of one response that is alone, under `limit`.
    fn response_max(&self, limit: u64) -> u64 {
        let usable = limit - reserve(limit) / MEMORY_RESPONSES_RESERVE_DIVISOR;
        // A state beyond its share, as after lowering the limit, must stay readable.
        let state = load(&self.state).min(limit - reserve(limit));
        let clients = load(&self.connections) * MEMORY_CONNECTION_BYTES
            + load(&self.calls) * MEMORY_CALL_BYTES;
        (usable - state)
            .saturating_sub(clients)
            .max(*BUDGET_BYTES.start())
    }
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
            ..Self::default()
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

    /// Fits the engine's cache, memtables and unsynced segments to the limit.
    pub(crate) fn size_engine(&self, options: &FjallOptions) -> FjallOptions {
        let cache = |limit| MEMORY_BLOCK_CACHE_MAX_BYTES.min(limit / MEMORY_CACHE_DIVISOR);
        let share = self.share(MEMORY_MEMTABLE_DIVISOR);
        FjallOptions {
            cache_bytes: self.limit.map_or(options.cache_bytes, cache),
            memtable_bytes: options.memtable_bytes.min(share),
            segment_bytes: options.segment_bytes.min(share),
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

    /// An empty reservation for a request; `None` without a limit.
    pub(crate) fn request(&self) -> Option<Reservation> {
        Some(Reservation {
            counted: Counted::new(&self.used.requests, 0),
            max: self.limit? / MEMORY_REQUESTS_DIVISOR,
        })
    }

    /// The memory that all responses and queued watch events share.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        self.budget.get_or_init(|| {
            let (limit, used) = (self.limit, Arc::clone(&self.used));
            let share = move |limit| used.response_max(limit) / BUDGET_DIVISOR;
            Budget::new(move || {
                let bytes = limit.map_or(BUDGET_DEFAULT_BYTES, &share);
                bytes.clamp(*BUDGET_BYTES.start(), *BUDGET_BYTES.end())
            })
        })
    }

    /// The memory that one response may take.
    pub(crate) fn response_max(&self) -> u64 {
        self.limit
            .map_or(u64::MAX, |limit| self.used.response_max(limit))
    }

    /// Half of that. It is for a revision's watch events, and for trying a write's reads, so that
    /// they still fit when it is applied.
    pub(crate) fn half_response_max(&self) -> u64 {
        (self.response_max() / 2).max(MEMORY_PER_WRITE_BYTES)
    }

    /// What the response of a write that is being applied may take. Applying cannot wait.
    pub(crate) fn write_response(&self) -> Allowance {
        let reserved = self.budget.get().map_or(0, Budget::reserved);
        Allowance::up_to((self.response_max().saturating_sub(reserved)).max(MEMORY_PER_WRITE_BYTES))
    }

    pub(crate) fn count_connection(&self) -> Counted {
        Counted::new(&self.used.connections, 1)
    }

    pub(crate) fn count_call(&self) -> Counted {
        Counted::new(&self.used.calls, 1)
    }

    pub(crate) fn count_slots(&self) -> Counted {
        Counted::new(&self.used.slots, 0)
    }

    /// Adds to a connection's slots. Returns false if all connections have too many, and this one
    /// more than its share.
    pub(crate) fn add_slot(&self, slots: &mut Counted) -> bool {
        let max = self.share(MEMORY_PER_SLOT_BYTES);
        // Earlier connections keep their larger shares, so all shares add up to more than `max`.
        let share = max / 4 / load(&self.used.connections).max(1);
        slots.add(1) <= max || slots.amount <= share.max(SLOTS_PER_CONNECTION_MIN)
    }

    pub(crate) fn count_refusal(&self) -> Counted {
        self.used.has_refused.store(true, Ordering::Relaxed);
        Counted::new(&self.used.refusals, 1)
    }

    /// Whether a call was refused since this was last asked.
    pub(crate) fn take_has_refused(&self) -> bool {
        self.used.has_refused.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn has_too_many_refusals(&self) -> bool {
        load(&self.used.refusals) > REFUSALS_MAX
    }

    pub(crate) fn count_frame(&self, bytes: usize) -> Counted {
        Counted::new(&self.used.frames, bytes as u64)
    }

    /// The maximum number of concurrent calls; `None` without a limit.
    pub(crate) fn calls_max(&self) -> Option<u64> {
        Some(self.limit? / MEMORY_PER_CALL_BYTES)
    }

    pub(crate) fn has_too_many_calls(&self) -> bool {
        self.calls_max()
            .is_some_and(|max| load(&self.used.calls) > max)
    }

    pub(crate) fn has_too_many_waiting_reads(&self) -> bool {
        self.budget().waiting() as u64 >= self.share(MEMORY_PER_WAITING_READ_BYTES)
    }

    /// The permits for reading a range outside a turn.
    pub(crate) fn inline_reads(&self) -> &Semaphore {
        (self.inline_reads).get_or_init(|| Semaphore::new(INLINE_READS_MAX))
    }

    /// The size of the next frame of a response. It shrinks as unwritten frames fill their share.
    pub(crate) fn frame_bytes(&self) -> usize {
        let share = self
            .limit
            .map_or(FRAMES_DEFAULT_BYTES, |limit| limit / MEMORY_FRAMES_DIVISOR);
        let halves = usize::try_from(load(&self.used.frames) / (share / 2)).unwrap_or(usize::MAX);
        FRAME_BYTES[halves.min(FRAME_BYTES.len() - 1)]
    }
}

/// An amount that is part of a total until this is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    total: Arc<AtomicU64>,
    amount: u64,
}

impl Counted {
    fn new(total: &Arc<AtomicU64>, amount: u64) -> Self {
        total.fetch_add(amount, Ordering::Relaxed);
        let total = Arc::clone(total);
        Self { total, amount }
    }

    /// Returns the new total.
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
pub struct Reservation {
    counted: Counted,
    max: u64,
}

impl Reservation {
    /// Takes `bytes` more, and returns whether they fit. Small requests may exceed the share, so
    /// that large ones cannot lock them out. One that is alone fits, because its size is limited.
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

    /// Returns all of it to the share.
    pub(crate) fn clear(&mut self) {
        self.counted = Counted::new(&self.counted.total, 0);
    }
}
