use standby_interface::limits::{MEMORY_PER_CONNECTION_BYTES, UNSENT_BYTES};

use super::*;
use crate::limits::{CONNECTIONS_MAX, UNRESERVED_BYTES};

/// In thousandths of the limit: all caches and pools, what one huge transaction adds to them, and the
/// buffers of the most connections if each is stalled in both directions.
fn permille(limit: u64) -> [u64; 3] {
    let ZeoShares {
        is_limited: _,
        limit: _,
        store_cache,
        index_cache,
        memtable,
        replies,
        requests,
        large_requests,
        drafts,
        cursors,
        objects,
        objects_alone,
        invalidations,
        receive_buffer,
    } = ZeoShares::of(Some(limit));
    let caches = store_cache + index_cache + memtable;
    let pools = replies + requests + large_requests + drafts + cursors + objects + invalidations;
    let connections = (limit / MEMORY_PER_CONNECTION_BYTES).min(CONNECTIONS_MAX as u64);
    let buffers = 3 * UNRESERVED_BYTES as u64 + 2 * receive_buffer + u64::from(UNSENT_BYTES);
    [
        caches + pools,
        objects_alone - objects / 4 * 3,
        connections * buffers,
    ]
    .map(|bytes| bytes * 1_000 / limit)
}

#[test]
fn the_shares_add_up_to_the_intended_sums() {
    assert_eq!(permille(MEMORY_MIN_BYTES), [893, 312, 1_625]);
    assert_eq!(permille(1 << 30), [893, 312, 3_625]);
    assert_eq!(permille(64 << 30), [878, 312, 69]);
}

#[test]
fn the_smallest_node_keeps_the_receive_window_of_the_handshake() {
    let shares = ZeoShares::of(Some(MEMORY_MIN_BYTES));
    assert!(shares.receive_buffer >= u16::MAX.into());
}
