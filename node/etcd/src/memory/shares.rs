//! The table of everything that a memory limit is divided into.
//!
//! The shares are upper bounds, and add up to more than the limit: no workload fills the keys, every
//! pool and every count of clients at once. The tests state by how much. What the keys leave unused
//! is lent to the clients (see [`super::Memory`]).

use standby_interface::limits::MEMORY_MIN_BYTES;

use crate::limits::{
    MEMORY_BLOCK_CACHE_MAX_BYTES, MEMORY_CACHE_DIVISOR, MEMORY_FRAMES_DIVISOR,
    MEMORY_MEMTABLE_DIVISOR, MEMORY_OVERDRAFT_DIVISOR, MEMORY_PER_CALL_BYTES,
    MEMORY_PER_WATCHER_BYTES, MEMORY_REQUESTS_DIVISOR, MEMORY_RESERVE_BYTES,
    MEMORY_RESERVE_DIVISOR, MEMORY_RESPONSES_RESERVE_DIVISOR, RECORD_CACHE_BYTES,
};

/// The shares of one memory limit. Those of connections and of replication are the same for ZEO,
/// and are not listed here.
#[derive(Clone, Copy, Debug)]
pub(super) struct EtcdShares {
    /// The key index and the leases.
    pub keys_bytes: u64,
    /// How far the key index and the leases may exceed `keys_bytes` while a compaction is about to
    /// free memory.
    pub overdraft_bytes: u64,
    pub block_cache_bytes: u64,
    pub record_cache_bytes: u64,
    /// One memtable, or one unsynced segment.
    pub memtable_bytes: u64,
    /// Requests in flight.
    pub requests_bytes: u64,
    /// Responses, connections and calls together.
    pub responses_bytes: u64,
    /// Frames that connections have taken but not written.
    pub frames_bytes: u64,
    /// Watch streams and connections together.
    pub watch_streams_bytes: u64,
    /// Concurrent calls other than watch streams, and as many spare entries in tables of streams.
    pub calls: u64,
    pub watchers: u64,
}

impl EtcdShares {
    /// The smallest limit, in whole MiB, whose share for the keys exceeds `keys_bytes`. It is 0 if every
    /// limit has such a share.
    pub fn limit_for(keys_bytes: u64) -> u64 {
        if keys_bytes < Self::of(MEMORY_MIN_BYTES).keys_bytes {
            return 0;
        }
        let exact = (keys_bytes + MEMORY_RESERVE_BYTES) * MEMORY_RESERVE_DIVISOR
            / (MEMORY_RESERVE_DIVISOR - 1);
        (exact + 1).next_multiple_of(1 << 20)
    }

    pub fn of(limit: u64) -> Self {
        let reserve = limit / MEMORY_RESERVE_DIVISOR + MEMORY_RESERVE_BYTES;
        let cache_bytes = limit / MEMORY_CACHE_DIVISOR;
        Self {
            keys_bytes: limit - reserve,
            overdraft_bytes: limit / MEMORY_OVERDRAFT_DIVISOR,
            block_cache_bytes: cache_bytes.min(MEMORY_BLOCK_CACHE_MAX_BYTES),
            record_cache_bytes: cache_bytes.min(RECORD_CACHE_BYTES as u64),
            memtable_bytes: limit / MEMORY_MEMTABLE_DIVISOR,
            requests_bytes: limit / MEMORY_REQUESTS_DIVISOR,
            responses_bytes: reserve - reserve / MEMORY_RESPONSES_RESERVE_DIVISOR,
            frames_bytes: limit / MEMORY_FRAMES_DIVISOR,
            watch_streams_bytes: reserve / 4,
            calls: limit / MEMORY_PER_CALL_BYTES,
            watchers: limit / MEMORY_PER_WATCHER_BYTES,
        }
    }
}

#[cfg(test)]
mod tests;
