//! The feed's metrics. The lag and the source are zero and empty on a candidate.

use std::sync::Arc;
use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntGauge, IntGaugeVec, Opts};

use crate::replication::Shared;

/// Samples the feed's state at scrape time.
pub(super) struct FeedMetrics {
    shared: Arc<Shared>,
    lag_seconds: Gauge,
    lag_bytes: IntGauge,
    source: IntGaugeVec,
    subscribers: IntGauge,
}

impl FeedMetrics {
    pub(super) fn new(shared: Arc<Shared>) -> Result<Self, prometheus::Error> {
        let source = Opts::new(
            "standby_node_feed_source",
            "1 for the source that feeds this node.",
        );
        Ok(Self {
            shared,
            lag_seconds: Gauge::new(
                "standby_node_feed_lag_seconds",
                "Age of the data of a node that is never promoted.",
            )?,
            lag_bytes: IntGauge::new(
                "standby_node_feed_lag_bytes",
                "Committed bytes that the node lacked at the last contact with a source.",
            )?,
            source: IntGaugeVec::new(source, &["source"])?,
            subscribers: IntGauge::new(
                "standby_node_feed_subscribers",
                "Nodes that this node feeds.",
            )?,
        })
    }

    fn parts(&self) -> [&dyn Collector; 6] {
        [
            &self.lag_seconds,
            &self.lag_bytes,
            &self.source,
            &self.subscribers,
            &self.shared.feed.sent_bytes,
            &self.shared.feed.all_received_bytes,
        ]
    }
}

impl Collector for FeedMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.parts().into_iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let to_i64 = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let feed = &self.shared.feed;
        let current = feed.subscription.lock().clone();
        if let Some(current) = &current {
            let lag = Duration::from_micros(current.lag.0);
            self.lag_seconds.set(lag.as_secs_f64());
            self.lag_bytes.set(to_i64(current.lag_bytes));
        }
        let source = current.and_then(|current| current.source);
        let name = source.as_ref().map_or("", |source| &source.name);
        self.source.reset();
        let gauge = self.source.with_label_values(&[name]);
        gauge.set(source.is_some().into());
        self.subscribers
            .set(to_i64(feed.subscribers().len() as u64));
        let parts = self.parts().into_iter();
        parts.flat_map(Collector::collect).collect()
    }
}
