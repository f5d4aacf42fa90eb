//! Watch metrics under etcd's names, computed at scrape time.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGauge, Registry};

use super::core::WatchCounts;
use super::hub::WatchHub;

/// Picks the count that a gauge shows.
type Count = fn(WatchCounts) -> usize;

struct WatchMetrics {
    hub: WatchHub,
    gauges: [(IntGauge, Count); 4],
}

/// Registers the hub's metrics in `registry`.
///
/// # Errors
/// If they are already registered.
pub fn register_metrics(hub: &WatchHub, registry: &Registry) -> Result<(), prometheus::Error> {
    let gauge = |name: &str, help: &str, count: Count| {
        IntGauge::new(name, help).map(|gauge| (gauge, count))
    };
    let gauges = [
        gauge(
            "etcd_debugging_mvcc_watch_stream_total",
            "Total number of watch streams.",
            |counts| counts.streams,
        )?,
        gauge(
            "etcd_debugging_mvcc_watcher_total",
            "Total number of watchers.",
            |counts| counts.watchers,
        )?,
        gauge(
            "etcd_debugging_mvcc_slow_watcher_total",
            "Total number of unsynced slow watchers.",
            |counts| counts.unsynced,
        )?,
        gauge(
            "etcd_debugging_mvcc_pending_events_total",
            "Events that wait to be sent to watchers.",
            |counts| counts.pending_events,
        )?,
    ];
    let hub = hub.clone();
    registry.register(Box::new(WatchMetrics { hub, gauges }))
}

impl Collector for WatchMetrics {
    fn desc(&self) -> Vec<&Desc> {
        let gauges = self.gauges.iter();
        gauges.flat_map(|(gauge, _)| gauge.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let counts = self.hub.counts();
        let families = self.gauges.iter().flat_map(|(gauge, count)| {
            gauge.set(i64::try_from(count(counts)).unwrap_or(i64::MAX));
            gauge.collect()
        });
        families.collect()
    }
}
