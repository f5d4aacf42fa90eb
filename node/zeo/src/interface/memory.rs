//! Divides the process's memory limit among caches and buffers.

use standby_interface::limits::MEMORY_MIN_BYTES;

use super::limits::{
    BUFFERS_DIVISOR, INDEX_CACHE_DIVISOR, INVALIDATIONS_DIVISOR, MEMORY_DEFAULT_BYTES,
    MEMTABLE_DIVISOR, STORE_CACHE_DIVISOR,
};

/// The shares of the memory limit. The rest is left to replication, connections and the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Budget {
    pub(super) limit: u64,
    pub(super) store_cache: u64,
    pub(super) index_cache: u64,
    pub(super) memtable: u64,
    /// Replies in flight, across all connections.
    pub(super) buffers: u64,
    /// Commits that clients have not taken; `None` without a limit.
    pub(super) invalidations: Option<u64>,
}

impl Budget {
    pub(super) fn new(limit: Option<u64>) -> Self {
        let is_limited = limit.is_some();
        let limit = limit.unwrap_or(MEMORY_DEFAULT_BYTES).max(MEMORY_MIN_BYTES);
        Self {
            limit,
            store_cache: limit / STORE_CACHE_DIVISOR,
            index_cache: limit / INDEX_CACHE_DIVISOR,
            memtable: (limit / MEMTABLE_DIVISOR).min(standby_store::limits::ENGINE_MEMTABLE_BYTES),
            buffers: limit / BUFFERS_DIVISOR,
            invalidations: is_limited.then_some(limit / INVALIDATIONS_DIVISOR),
        }
    }
}

#[cfg(test)]
mod tests;
