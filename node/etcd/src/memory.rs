//! Tracks the use of the process's memory limit, and decides what still fits.
//!
//! The keys and the caches have fixed [shares](shares). All that they leave free is one [pool](pool)
//! for the clients. While it has memory to spare, no client notices a limit. Under
//! [pressure](pressure), those that [hold the most](ranking) are refused first, and then
//! [disconnected](victims).
//!
//! Whether the keys are full, and whether a write's response fits, never depends on a measurement.

mod account;
mod allowance;
mod charged;
mod footprint;
mod places;
mod pool;
mod pressure;
mod ranking;
mod reclaimer;
mod shares;
mod tenants;
mod victims;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use standby_diagnosis::top::Holding;
use standby_interface::budget::Budget;
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::FjallOptions;
use tokio::sync::Semaphore;

use crate::limits::{
    BUDGET_BYTES, BUDGET_DEFAULT_BYTES, BUDGET_DIVISOR, FRAME_BYTES, FRAMES_DEFAULT_BYTES,
    INLINE_READS_MAX, MEMORY_PER_WRITE_BYTES, RECORD_CACHE_BYTES,
};

pub(crate) use account::{Account, Charge};
pub use allowance::Allowance;
pub(crate) use allowance::Attempt;
pub(crate) use charged::{
    MEMORY_CALL_BYTES, MEMORY_CONNECTION_BYTES, MEMORY_TABLE_ENTRY_BYTES, Purpose,
    TABLE_ENTRIES_MIN,
};
pub(crate) use footprint::Footprint;
use pool::Pool;
pub(crate) use pressure::{CALLS_PER_CONNECTION_MIN, Pressure};
pub(crate) use reclaimer::Reclaimable;
use shares::EtcdShares;

/// Connections read nothing while this many calls wait for their task. A sample then misses at most 4
/// MiB.
const QUEUED_CALLS_MAX: u64 = 512;
/// Memory charged for the headers and frames of a call whose task has not run yet.
const MEMORY_QUEUED_CALL_BYTES: u64 = 256;
/// A connection may have one call for each this much of the limit, so its calls take at most an eighth.
const MEMORY_PER_CALL_BYTES: u64 = 64 << 10;
/// Unwritten frames get the limit divided by this, as a cache does.
const MEMORY_FRAMES_DIVISOR: u64 = 32;

/// The process's memory limit and its use. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    used: Arc<Used>,
    /// Created on first use, because most instances serve no clients.
    budget: Arc<OnceLock<Budget>>,
}

#[derive(Debug, Default)]
struct Used {
    pool: Arc<Pool>,
    accounts: reclaimer::Accounts,
    own_account: OnceLock<Arc<Account>>,
    /// The part of the state that deleted keys take until the next compaction.
    tombstones: AtomicU64,
    /// The part of the state that old versions take until the next compaction.
    history: AtomicU64,
    /// Whether the current revision is the compacted one.
    is_fully_compacted: AtomicBool,
    /// The size of the state at the last compaction.
    at_compaction: AtomicU64,
    inline_reads: OnceLock<Semaphore>,
}

impl Used {
    /// The memory that a response may take if no other is in progress, beside the connections and
    /// `passing_bytes`; `None` without a limit. A state beyond its share, as after the limit was
    /// lowered, does not reduce it further, and so stays readable.
    fn response_max(&self, passing_bytes: u64) -> Option<u64> {
        let shares = self.pool.shares.as_ref()?;
        let unused_by_keys = shares.keys_bytes.saturating_sub(load(&self.pool.keys));
        let clients = self.pool.charged.lasting() + passing_bytes;
        let free = (shares.reserve_bytes / 2 + unused_by_keys).saturating_sub(clients);
        Some(free.max(*BUDGET_BYTES.start()))
    }
}

fn load(amount: &AtomicU64) -> u64 {
    amount.load(Ordering::Relaxed)
}

impl Memory {
    /// Divides `limit` bytes. Without a limit, nothing is refused and caches have their full size.
    #[must_use]
    pub fn new(limit: Option<u64>) -> Self {
        let limit = limit.map(|limit| limit.max(MEMORY_MIN_BYTES));
        let used = Used {
            pool: Arc::new(Pool::new(limit.map(EtcdShares::of))),
            ..Used::default()
        };
        Self {
            used: Arc::new(used),
            budget: Arc::default(),
        }
    }

    /// The limit in bytes.
    #[must_use]
    pub fn limit(&self) -> Option<u64> {
        self.used.pool.shares.map(|shares| shares.limit)
    }

    /// Returns the share that `pick` selects, or `u64::MAX` without a limit.
    fn share(&self, pick: impl FnOnce(&EtcdShares) -> u64) -> u64 {
        self.used.pool.shares.as_ref().map_or(u64::MAX, pick)
    }

    /// Fits the engine's cache, memtables and unsynced segments to the limit.
    pub(crate) fn size_engine(&self, options: &FjallOptions) -> FjallOptions {
        let Some(shares) = &self.used.pool.shares else {
            return options.clone();
        };
        FjallOptions {
            cache_bytes: shares.block_cache_bytes,
            memtable_bytes: options.memtable_bytes.min(shares.memtable_bytes),
            segment_bytes: options.segment_bytes.min(shares.memtable_bytes),
            ..options.clone()
        }
    }

    pub(crate) fn record_cache_bytes(&self) -> usize {
        let share = usize::try_from(self.share(|shares| shares.record_cache_bytes));
        share.map_or(RECORD_CACHE_BYTES, |share| share.min(RECORD_CACHE_BYTES))
    }

    /// Publishes the state's size.
    pub(crate) fn set_state(&self, state: Footprint, is_fully_compacted: bool) {
        let used = &self.used;
        used.pool.keys.store(state.total(), Ordering::Relaxed);
        used.tombstones.store(state.tombstones, Ordering::Relaxed);
        used.history.store(state.history(), Ordering::Relaxed);
        used.is_fully_compacted
            .store(is_fully_compacted, Ordering::Relaxed);
        used.pool.check();
    }

    /// The estimated memory of the key index and the leases.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        load(&self.used.pool.keys)
    }

    /// The smallest limit at which the state would not be [full](Memory::is_full).
    pub(crate) fn needed_limit(&self) -> u64 {
        let tombstones = load(&self.used.tombstones);
        EtcdShares::limit_for(self.state_bytes().saturating_sub(tombstones))
    }

    pub(crate) fn state_max(&self) -> u64 {
        self.share(|shares| shares.keys_bytes)
    }

    fn overdraft_bytes(&self) -> u64 {
        self.share(|shares| shares.overdraft_bytes)
    }

    /// Whether the state may not grow.
    ///
    /// Tombstones do not count at first. Deleting all keys and compacting leaves only them, and
    /// they can be compacted only after another write. They must not block that write.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let state = self.state_bytes();
        let max = self.state_max();
        let is_overdrawn = state.saturating_sub(max) >= self.overdraft_bytes();
        state.saturating_sub(load(&self.used.tombstones)) >= max
            || (is_overdrawn && !self.used.is_fully_compacted.load(Ordering::Relaxed))
    }

    /// Whether the state is over its share with tombstones that a compaction can free now.
    pub(crate) fn needs_tombstones_freed(&self) -> bool {
        self.state_bytes() >= self.state_max()
            && load(&self.used.tombstones) >= self.overdraft_bytes()
            && !self.used.is_fully_compacted.load(Ordering::Relaxed)
    }

    pub(crate) fn record_compaction(&self, state: Footprint) {
        self.used
            .at_compaction
            .store(state.total(), Ordering::Relaxed);
    }

    /// Whether the state has grown since the last compaction, and well past the size at which a
    /// primary refuses writes. That happens on a follower whose deletions lag behind the primary's.
    pub(crate) fn needs_sweep(&self) -> bool {
        let state = self.state_bytes();
        state > load(&self.used.at_compaction)
            && state.saturating_sub(self.state_max()) / 2 >= self.overdraft_bytes()
    }

    /// Whether at most an eighth of the state's share is left and a compaction is likely to free
    /// memory.
    pub(crate) fn needs_compaction(&self) -> bool {
        let max = self.state_max();
        let dead = load(&self.used.history) + load(&self.used.tombstones);
        self.state_bytes() >= max - max / 8 && dead >= max / 16
    }

    /// The memory that all responses and queued watch events share.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        self.budget.get_or_init(|| {
            let used = Arc::clone(&self.used);
            Budget::new(move || {
                let largest = used.response_max(used.pool.charged.passing());
                let share = largest.map(|bytes| bytes / BUDGET_DIVISOR);
                let bytes = share.unwrap_or(BUDGET_DEFAULT_BYTES);
                bytes.clamp(*BUDGET_BYTES.start(), *BUDGET_BYTES.end())
            })
        })
    }

    /// The memory that one response may take, unless it is a listing.
    pub(crate) fn response_max(&self) -> u64 {
        self.used
            .response_max(self.passing_bytes())
            .unwrap_or(u64::MAX)
    }

    /// The memory for one revision's watch events, or for the values that a write returns. It is half
    /// of [`Memory::response_max`], so that the values still fit later, when the write is applied.
    pub(crate) fn half_response_max(&self) -> u64 {
        (self.response_max() / 2).max(MEMORY_PER_WRITE_BYTES)
    }

    /// The allowance for the response of a write that is being applied. Applying cannot wait for
    /// memory, so it gets what is free now. Requests that arrived after its check do not count.
    pub(crate) fn write_response(&self) -> Allowance {
        let reserved = self.budget.get().map_or(0, Budget::reserved);
        let largest = self.used.response_max(0).unwrap_or(u64::MAX);
        let free = largest.saturating_sub(reserved);
        Allowance::up_to(free.max(MEMORY_PER_WRITE_BYTES))
    }

    /// Corrects the estimated usage with a measurement of the whole process.
    pub fn record_sample(&self, bytes: u64) {
        self.used.pool.record_sample(bytes);
    }

    /// The estimated memory of the whole process, which is 0 without a limit.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used.pool.usage().map_or(0, |usage| usage.total)
    }

    /// The usage at which the node begins to react, which is 0 without a limit.
    pub(crate) fn threshold_bytes(&self) -> u64 {
        self.used
            .pool
            .usage()
            .map_or(0, |usage| usage.threshold(Pressure::Tight))
    }

    pub(crate) fn pressure(&self) -> Pressure {
        self.used
            .pool
            .usage()
            .map_or(Pressure::None, |usage| usage.pressure())
    }

    pub(crate) fn open_account(&self) -> Arc<Account> {
        Account::new(&self.used.pool)
    }

    /// The account for memory that belongs to no single connection.
    pub(crate) fn own_account(&self) -> &Arc<Account> {
        self.used.own_account.get_or_init(|| self.open_account())
    }

    /// Sets the number of connections that the open file limit allows, of which no tenant may take all.
    pub(crate) fn set_connections_max(&self, connections: u64) {
        self.used
            .pool
            .tenants
            .connections_max
            .get_or_init(|| connections);
    }

    /// What each connected tenant holds.
    pub(crate) fn holdings(&self) -> Vec<Holding> {
        self.used.pool.tenants.holdings()
    }

    fn charged(&self, purpose: Purpose) -> u64 {
        self.used.pool.charged.of(purpose)
    }

    /// Whether connections must read slowly, so that their calls need not be refused.
    pub(crate) fn is_congested(&self) -> bool {
        let usage = self.used.pool.usage();
        usage.is_some_and(|usage| usage.is_congested())
    }

    /// How long the listener must pause before it serves the next connection.
    pub(crate) fn accept_delay(&self) -> Option<Duration> {
        self.used.pool.usage()?.accept_delay()
    }

    fn passing_bytes(&self) -> u64 {
        self.used.pool.charged.passing()
    }

    /// The memory that is charged to clients outside the [budget](Memory::budget).
    pub(crate) fn client_bytes(&self) -> u64 {
        self.used.pool.charged.lasting() + self.passing_bytes()
    }

    /// Counts a call until its task runs; `None` without a limit. A call allocates much of its memory
    /// only then, so a long queue would make the samples too low.
    pub(crate) fn count_queued_call(&self) -> Option<Charge> {
        self.limit()?;
        Some(
            self.own_account()
                .charge(Purpose::Queued, MEMORY_QUEUED_CALL_BYTES),
        )
    }

    pub(crate) fn has_too_many_queued_calls(&self) -> bool {
        self.charged(Purpose::Queued) > QUEUED_CALLS_MAX * MEMORY_QUEUED_CALL_BYTES
    }

    /// Charges a buffer in which frames wait for their socket.
    pub(crate) fn count_frame(&self, bytes: usize) -> Charge {
        self.own_account().charge(Purpose::Frame, bytes as u64)
    }

    /// The limit on concurrent calls that a connection announces; `None` without a memory limit. A
    /// client queues its further calls, so that they need not be refused.
    pub(crate) fn calls_per_connection_max(&self) -> Option<u32> {
        u32::try_from(self.limit()? / MEMORY_PER_CALL_BYTES).ok()
    }

    /// The permits for reading a range outside a turn.
    pub(crate) fn inline_reads(&self) -> &Semaphore {
        self.used
            .inline_reads
            .get_or_init(|| Semaphore::new(INLINE_READS_MAX))
    }

    /// Whether unwritten frames take so little of their share that new ones have the largest size.
    pub(crate) fn has_large_frames(&self) -> bool {
        self.frame_bytes() == FRAME_BYTES[0]
    }

    /// The size of the next frame of a response. It shrinks as unwritten frames fill their share.
    pub(crate) fn frame_bytes(&self) -> usize {
        let share = self
            .limit()
            .map_or(FRAMES_DEFAULT_BYTES, |limit| limit / MEMORY_FRAMES_DIVISOR);
        let [large, medium, small] = FRAME_BYTES;
        let unwritten = self.charged(Purpose::Frame);
        if unwritten < share / 2 {
            large
        } else if unwritten < share {
            medium
        } else {
            small
        }
    }
}
