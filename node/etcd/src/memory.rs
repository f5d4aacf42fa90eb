//! Tracks the use of the process's memory limit, and decides what still fits.
//!
//! The limit is divided into [shares](shares). The keys have the largest share, and most stores
//! leave much of it unused. The unused part is lent to the clients, which must give it back as the
//! keys grow. Calls, requests and responses do so when they end. Watch streams and
//! [tables of streams](stream_tables) do not end by themselves, so the node takes them from the
//! connections that [hold the most](watch_streams).

mod allowance;
mod counted;
mod footprint;
mod shares;
mod stream_tables;
mod watch_streams;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use standby_interface::budget::Budget;
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::FjallOptions;
use tokio::sync::Semaphore;

use crate::limits::{
    BUDGET_BYTES, BUDGET_DEFAULT_BYTES, BUDGET_DIVISOR, CALLS_PER_CONNECTION_MIN, FRAME_BYTES,
    FRAMES_DEFAULT_BYTES, INLINE_READS_MAX, MEMORY_CALL_BYTES, MEMORY_CONNECTION_BYTES,
    MEMORY_PER_WRITE_BYTES, MEMORY_REQUEST_COPIES, MEMORY_TABLE_ENTRY_BYTES,
    MEMORY_WATCH_STREAM_BYTES, RECORD_CACHE_BYTES, REFUSALS_MAX,
};

pub use allowance::Allowance;
pub(crate) use allowance::Attempt;
pub(crate) use counted::Counted;
pub use counted::RequestMemory;
pub(crate) use footprint::Footprint;
use shares::EtcdShares;
pub(crate) use stream_tables::Activity;
use stream_tables::StreamTables;
use watch_streams::StreamCounts;

/// The process's memory limit and its use. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    used: Arc<Used>,
    /// Created on first use, because most instances serve no clients.
    budget: Arc<OnceLock<Budget>>,
}

#[derive(Debug, Default)]
struct Used {
    limit: Option<u64>,
    /// `None` without a limit.
    shares: Option<EtcdShares>,
    /// The estimated memory of the key index and the leases.
    state: AtomicU64,
    /// The part of `state` that deleted keys take until the next compaction.
    tombstones: AtomicU64,
    /// The part of `state` that old versions take until the next compaction.
    history: AtomicU64,
    /// Whether the current revision is the compacted one.
    is_fully_compacted: AtomicBool,
    /// The value of `state` at the last compaction.
    at_compaction: AtomicU64,
    /// The size of the requests in flight.
    requests: Arc<AtomicU64>,
    connections: Arc<AtomicU64>,
    calls: Arc<AtomicU64>,
    watch_streams: Arc<AtomicU64>,
    watch_streams_by_connection: Mutex<StreamCounts>,
    stream_tables: StreamTables,
    /// The number of refused calls that were not answered yet.
    refusals: Arc<AtomicU64>,
    /// See [`Memory::take_has_refused`].
    has_refused: AtomicBool,
    /// The size of the frames that connections have taken but not written.
    frames: Arc<AtomicU64>,
    inline_reads: OnceLock<Semaphore>,
}

impl Used {
    /// The part of the keys' share that is free. The state can exceed its share, as after the limit
    /// was lowered. The result is then 0, so that responses keep their own share and the state
    /// stays readable.
    fn unused_by_keys(&self, shares: &EtcdShares) -> u64 {
        shares.keys_bytes.saturating_sub(load(&self.state))
    }

    fn watch_streams_bytes(&self) -> u64 {
        load(&self.watch_streams) * MEMORY_WATCH_STREAM_BYTES
    }

    fn connections_bytes(&self) -> u64 {
        load(&self.connections) * MEMORY_CONNECTION_BYTES
    }

    fn open_calls(&self) -> u64 {
        load(&self.calls) + load(&self.watch_streams)
    }

    fn stream_tables_bytes(&self) -> u64 {
        self.stream_tables.spare(self.open_calls()) * MEMORY_TABLE_ENTRY_BYTES
    }

    fn connections_and_calls_bytes(&self) -> u64 {
        self.connections_bytes()
            + self.watch_streams_bytes()
            + self.stream_tables_bytes()
            + load(&self.calls) * MEMORY_CALL_BYTES
    }

    /// What the keys, the connections and the watch streams leave to bursts of calls.
    fn unused_for_bursts(&self, shares: &EtcdShares) -> u64 {
        let lasting = self.connections_bytes() + self.watch_streams_bytes();
        self.unused_by_keys(shares).saturating_sub(lasting)
    }

    fn calls_max(&self, shares: &EtcdShares) -> u64 {
        shares.calls + self.unused_for_bursts(shares) / 4 / MEMORY_CALL_BYTES
    }

    fn spare_entries_max(&self, shares: &EtcdShares) -> u64 {
        let in_flight = load(&self.calls) * MEMORY_CALL_BYTES + load(&self.requests);
        let unused = self.unused_for_bursts(shares).saturating_sub(in_flight);
        shares.calls + unused / 2 / MEMORY_TABLE_ENTRY_BYTES
    }

    fn reclaim_stream_tables(&self) {
        if let Some(shares) = &self.shares {
            self.stream_tables
                .reclaim(self.open_calls(), self.spare_entries_max(shares));
        }
    }

    /// The memory that a response may take if no other is in progress; `None` without a limit.
    fn response_max(&self) -> Option<u64> {
        let shares = self.shares.as_ref()?;
        let clients = self.connections_and_calls_bytes();
        let free = (shares.responses_bytes + self.unused_by_keys(shares)).saturating_sub(clients);
        Some(free.max(*BUDGET_BYTES.start()))
    }

    /// The number of watch streams that fit if `other_bytes` of their share are taken. It is never
    /// below the limit on other calls.
    fn watch_streams_max(&self, shares: &EtcdShares, other_bytes: u64) -> u64 {
        let bytes = shares.watch_streams_bytes + self.unused_by_keys(shares);
        (bytes.saturating_sub(other_bytes) / MEMORY_WATCH_STREAM_BYTES).max(shares.calls)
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
            limit,
            shares: limit.map(EtcdShares::of),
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
        self.used.limit
    }

    /// Returns the share that `pick` selects, or `u64::MAX` without a limit.
    fn share(&self, pick: impl FnOnce(&EtcdShares) -> u64) -> u64 {
        self.used.shares.as_ref().map_or(u64::MAX, pick)
    }

    /// Fits the engine's cache, memtables and unsynced segments to the limit.
    pub(crate) fn size_engine(&self, options: &FjallOptions) -> FjallOptions {
        let Some(shares) = &self.used.shares else {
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

    pub(crate) fn watchers_max(&self) -> usize {
        usize::try_from(self.share(|shares| shares.watchers)).unwrap_or(usize::MAX)
    }

    /// Publishes the state's size.
    pub(crate) fn set_state(&self, state: Footprint, is_fully_compacted: bool) {
        let used = &self.used;
        used.state.store(state.total(), Ordering::Relaxed);
        used.tombstones.store(state.tombstones, Ordering::Relaxed);
        used.history.store(state.history(), Ordering::Relaxed);
        used.is_fully_compacted
            .store(is_fully_compacted, Ordering::Relaxed);
        used.reclaim_stream_tables();
    }

    /// The estimated memory of the key index and the leases.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        load(&self.used.state)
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

    /// An empty reservation for a request; `None` without a limit.
    pub(crate) fn request(&self) -> Option<RequestMemory> {
        let shares = self.used.shares.as_ref()?;
        let unused = self.used.unused_by_keys(shares);
        let lent = self.used.watch_streams_bytes() + self.used.stream_tables_bytes();
        let borrowed = unused.saturating_sub(lent) / MEMORY_REQUEST_COPIES;
        Some(RequestMemory::new(
            &self.used.requests,
            shares.requests_bytes + borrowed,
        ))
    }

    /// The memory that all responses and queued watch events share.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        self.budget.get_or_init(|| {
            let used = Arc::clone(&self.used);
            Budget::new(move || {
                let share = used.response_max().map(|bytes| bytes / BUDGET_DIVISOR);
                let bytes = share.unwrap_or(BUDGET_DEFAULT_BYTES);
                bytes.clamp(*BUDGET_BYTES.start(), *BUDGET_BYTES.end())
            })
        })
    }

    /// The memory that one response may take, unless it is a listing.
    pub(crate) fn response_max(&self) -> u64 {
        self.used.response_max().unwrap_or(u64::MAX)
    }

    /// The memory for one revision's watch events, or for the values that a write returns. It is half
    /// of [`Memory::response_max`], so that the values still fit later, when the write is applied.
    pub(crate) fn half_response_max(&self) -> u64 {
        (self.response_max() / 2).max(MEMORY_PER_WRITE_BYTES)
    }

    /// The allowance for the response of a write that is being applied. Applying cannot wait for
    /// memory, so it gets what is free now.
    pub(crate) fn write_response(&self) -> Allowance {
        let reserved = self.budget.get().map_or(0, Budget::reserved);
        let free = self.response_max().saturating_sub(reserved);
        Allowance::up_to(free.max(MEMORY_PER_WRITE_BYTES))
    }

    pub(crate) fn count_connection(&self) -> Counted {
        Counted::new(&self.used.connections, 1)
    }

    pub(crate) fn count_call(&self) -> Counted {
        Counted::new(&self.used.calls, 1)
    }

    pub(crate) fn count_watch_stream(&self) -> Counted {
        Counted::new(&self.used.watch_streams, 1)
    }

    /// Whether the watch stream that was counted last exceeds the limit.
    pub(crate) fn refuses_watch_stream(&self) -> bool {
        let used = &self.used;
        let max = self.share(|shares| used.watch_streams_max(shares, used.connections_bytes()));
        load(&used.watch_streams) > max
    }

    /// Changes a connection's number of watch `streams` by `change`.
    pub(crate) fn add_watch_streams(&self, streams: &AtomicU64, change: i64) {
        let mut counts = self.used.watch_streams_by_connection.lock();
        let before = load(streams);
        let after = before.saturating_add_signed(change);
        streams.store(after, Ordering::Relaxed);
        counts.update(before, after);
    }

    /// The most watch streams that a connection may keep, if the keys have grown into the memory that
    /// streams borrowed from them. Connections are not counted here, so that streams at the limit
    /// survive a few new ones.
    pub(crate) fn watch_streams_cap(&self) -> Option<u64> {
        let max = self.share(|shares| self.used.watch_streams_max(shares, 0));
        // Every connection may have a few streams beyond the limit.
        let exempt = load(&self.used.connections) * CALLS_PER_CONNECTION_MIN;
        let total = max.saturating_add(exempt);
        if load(&self.used.watch_streams) <= total {
            return None;
        }
        self.used.watch_streams_by_connection.lock().cap(total)
    }

    /// Charges a connection for one more entry in its [table of streams](stream_tables).
    pub(crate) fn add_table_entry(&self, connection: &Arc<Activity>) {
        self.used.stream_tables.add_entry(connection);
        self.used.reclaim_stream_tables();
    }

    pub(crate) fn remove_table(&self, connection: &Arc<Activity>) {
        self.used.stream_tables.remove(connection);
    }

    /// Whether the node is close to refusing calls or closing connections.
    pub(crate) fn is_congested(&self) -> bool {
        let used = &self.used;
        used.shares.as_ref().is_some_and(|shares| {
            load(&used.calls) > used.calls_max(shares) / 2
                || used
                    .stream_tables
                    .is_congested(used.open_calls(), used.spare_entries_max(shares))
        })
    }

    /// The memory that is charged to clients outside the [budget](Memory::budget).
    pub(crate) fn client_bytes(&self) -> u64 {
        self.used.connections_and_calls_bytes()
            + load(&self.used.requests)
            + load(&self.used.frames)
    }

    /// Counts a refused call until the result is dropped, and slows down the accepting of connections.
    pub(crate) fn count_refusal(&self) -> Counted {
        self.used.has_refused.store(true, Ordering::Relaxed);
        Counted::new(&self.used.refusals, 1)
    }

    /// Whether a client was turned away since the last call of this method.
    pub(crate) fn take_has_refused(&self) -> bool {
        self.used.has_refused.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn has_too_many_refusals(&self) -> bool {
        load(&self.used.refusals) > REFUSALS_MAX
    }

    pub(crate) fn count_frame(&self, bytes: usize) -> Counted {
        Counted::new(&self.used.frames, bytes as u64)
    }

    /// The limit on concurrent calls that a connection announces; `None` without a memory limit. A
    /// client queues its further calls, so that they need not be refused.
    pub(crate) fn calls_per_connection_max(&self) -> Option<u32> {
        u32::try_from(self.used.shares.as_ref()?.calls).ok()
    }

    /// Whether the call that was counted last exceeds the limit, if its connection has `own_calls`. A
    /// connection within an equal share may exceed it a little, so that the holders are refused first.
    pub(crate) fn refuses_call(&self, own_calls: u64) -> bool {
        let used = &self.used;
        let max = self.share(|shares| {
            let is_modest = own_calls * load(&used.connections) <= shares.calls;
            used.calls_max(shares) + if is_modest { shares.calls / 4 } else { 0 }
        });
        load(&used.calls) > max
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
        let shares = self.used.shares.as_ref();
        let share = shares.map_or(FRAMES_DEFAULT_BYTES, |shares| shares.frames_bytes);
        let [large, medium, small] = FRAME_BYTES;
        let unwritten = load(&self.used.frames);
        if unwritten < share / 2 {
            large
        } else if unwritten < share {
            medium
        } else {
            small
        }
    }
}
