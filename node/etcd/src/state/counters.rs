//! Counts of the operations that this process has handled, under etcd's metric names.

use std::sync::LazyLock;

use prometheus::IntCounter;

pub(crate) static PUTS: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_mvcc_put_total", "Puts applied."));

/// As in etcd, a range counts once, however many keys it holds.
pub(crate) static DELETES: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_mvcc_delete_total", "Deletions applied."));

pub(crate) static RANGES: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_mvcc_range_total", "Range requests received."));

pub(crate) static TRANSACTIONS: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_mvcc_txn_total", "Transactions received."));

pub(crate) static COMPACTED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "Versions that compactions have removed.",
    )
});

pub(crate) static LEASES_GRANTED: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_debugging_lease_granted_total", "Leases granted."));

pub(crate) static LEASES_REVOKED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "etcd_debugging_lease_revoked_total",
        "Leases revoked or expired.",
    )
});

pub(crate) static LEASES_EXPIRED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "etcd_debugging_server_lease_expired_total",
        "Leases expired.",
    )
});

pub(crate) static ALL: [&LazyLock<IntCounter>; 8] = [
    &PUTS,
    &DELETES,
    &RANGES,
    &TRANSACTIONS,
    &COMPACTED,
    &LEASES_GRANTED,
    &LEASES_REVOKED,
    &LEASES_EXPIRED,
];

pub(crate) fn counter(name: &str, help: &str) -> IntCounter {
    IntCounter::new(name, help).expect("the metric name is valid")
}
