//! Counts of the operations that this process has applied, under etcd's metric names.

use std::sync::LazyLock;

use prometheus::IntCounter;

pub(crate) static PUTS: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_mvcc_put_total", "Puts applied."));

/// As in etcd, a range counts once, however many keys it holds.
pub(crate) static DELETES: LazyLock<IntCounter> =
    LazyLock::new(|| counter("etcd_mvcc_delete_total", "Deletions applied."));

fn counter(name: &str, help: &str) -> IntCounter {
    IntCounter::new(name, help).expect("the metric name is valid")
}
