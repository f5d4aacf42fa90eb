//! The server's Prometheus metrics. `server_status` reports the same counters.

use prometheus::core::Collector;
use prometheus::{
    Gauge, Histogram, HistogramOpts, IntCounter, IntGauge, Registry, Result, exponential_buckets,
};

#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(crate) loads: IntCounter,
    pub(crate) stores: IntCounter,
    pub(crate) commits: IntCounter,
    pub(crate) aborts: IntCounter,
    pub(crate) conflicts: IntCounter,
    pub(crate) conflicts_resolved: IntCounter,
    pub(crate) btrees_merged: IntCounter,
    pub(crate) btrees_declined: IntCounter,
    pub(crate) transactions: IntGauge,
    pub(crate) timeouts: IntCounter,
    pub(crate) lock_wait: Histogram,
    pub(crate) no_handshake: IntCounter,
    pub(crate) protocol_errors: IntCounter,
    pub(crate) refused_connections: IntCounter,
    pub(crate) last_pack: Gauge,
    pub(crate) pack_failures: IntCounter,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self> {
        let counter = |name: &str, help: &str| add(registry, IntCounter::new(name, help));
        let lock_wait = HistogramOpts::new(
            "standby_zeo_lock_wait_seconds",
            "Time that votes waited for the commit lock.",
        );
        let lock_wait = lock_wait.buckets(exponential_buckets(0.0001, 4.0, 10)?);
        let transactions = IntGauge::new("standby_zeo_open_transactions", "Open transactions.");
        let last_pack = Gauge::new(
            "standby_zeo_last_pack_timestamp_seconds",
            "When this process last completed a pack.",
        );
        Ok(Self {
            loads: counter("standby_zeo_loads_total", "Object loads.")?,
            stores: counter("standby_zeo_stores_total", "Object stores.")?,
            commits: counter("standby_zeo_commits_total", "Acknowledged commits.")?,
            aborts: counter("standby_zeo_aborts_total", "Aborted transactions.")?,
            conflicts: counter(
                "standby_zeo_conflicts_total",
                "Transactions failed by a conflict.",
            )?,
            conflicts_resolved: counter(
                "standby_zeo_conflicts_resolved_total",
                "Resolved conflicts.",
            )?,
            btrees_merged: counter(
                "standby_zeo_btrees_merged_total",
                "Conflicts on BTrees that the server merged.",
            )?,
            btrees_declined: counter(
                "standby_zeo_btrees_declined_total",
                "Conflicts on BTrees that the server tried to merge, and left to the client.",
            )?,
            transactions: add(registry, transactions)?,
            timeouts: counter(
                "standby_zeo_transaction_timeouts_total",
                "Timed-out transactions.",
            )?,
            lock_wait: add(registry, Histogram::with_opts(lock_wait))?,
            no_handshake: counter(
                "standby_zeo_connections_without_handshake_total",
                "Connections that ended before a handshake.",
            )?,
            protocol_errors: counter(
                "standby_zeo_protocol_errors_total",
                "Connections closed for an invalid message.",
            )?,
            refused_connections: counter(
                "standby_zeo_connections_refused_total",
                "Connections closed at the connection limit.",
            )?,
            last_pack: add(registry, last_pack)?,
            pack_failures: counter("standby_zeo_pack_failures_total", "Failed packs.")?,
        })
    }
}

/// Registers a new metric, and returns it.
fn add<C: Collector + Clone + 'static>(registry: &Registry, metric: Result<C>) -> Result<C> {
    let metric = metric?;
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}
