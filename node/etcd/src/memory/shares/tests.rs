use standby_interface::limits::MEMORY_PER_CONNECTION_BYTES;

use super::*;
use crate::limits::{
    BUDGET_BYTES, BUDGET_DIVISOR, CLIENT_CONNECTIONS_MAX, MEMORY_CALL_BYTES,
    MEMORY_CONNECTION_BYTES, MEMORY_TABLE_ENTRY_BYTES, WATCHER_KEY_BYTES, WATCHERS_MAX,
};

/// The keys, the caches and pools, and the clients, each in thousandths of the limit.
fn permille(limit: u64) -> [u64; 3] {
    let EtcdShares {
        keys_bytes,
        overdraft_bytes,
        block_cache_bytes,
        record_cache_bytes,
        memtable_bytes,
        requests_bytes,
        responses_bytes,
        frames_bytes,
        watch_streams_bytes,
        calls,
        watchers,
    } = EtcdShares::of(limit);
    let budget =
        (responses_bytes / BUDGET_DIVISOR).clamp(*BUDGET_BYTES.start(), *BUDGET_BYTES.end());
    let caches = block_cache_bytes + record_cache_bytes + memtable_bytes;
    let connections = (limit / MEMORY_PER_CONNECTION_BYTES).min(CLIENT_CONNECTIONS_MAX as u64);
    let clients = watch_streams_bytes.max(connections * MEMORY_CONNECTION_BYTES)
        + calls * MEMORY_CALL_BYTES
        + calls * MEMORY_TABLE_ENTRY_BYTES
        + watchers.min(WATCHERS_MAX as u64) * WATCHER_KEY_BYTES as u64;
    [
        keys_bytes + overdraft_bytes,
        caches + requests_bytes + budget + frames_bytes,
        clients,
    ]
    .map(|bytes| bytes * 1_000 / limit)
}

/// `docs/reference/storage.md` gives these sums, and explains why they exceed the limit.
#[test]
fn the_shares_add_up_to_the_documented_sums() {
    assert_eq!(permille(MEMORY_MIN_BYTES), [281, 359, 468]);
    assert_eq!(permille(1 << 30), [718, 257, 468]);
    assert_eq!(permille(64 << 30), [780, 203, 222]);
}

#[test]
fn the_needed_limit_is_the_smallest_that_fits() {
    assert_eq!(EtcdShares::limit_for((32 << 20) - 1), 0);
    for keys_bytes in [32 << 20, 45_000_000, 128 << 20, 7 << 30] {
        let limit = EtcdShares::limit_for(keys_bytes);
        assert!(EtcdShares::of(limit).keys_bytes > keys_bytes);
        assert!(EtcdShares::of(limit - (1 << 20)).keys_bytes <= keys_bytes);
    }
}
