//! The metric for log lines that could not be written to standard error.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, Result};

/// Reads the count at each scrape.
pub(super) struct DroppedLogLines {
    /// Provides the metric's description. It is never incremented.
    template: IntCounter,
}

fn counter() -> Result<IntCounter> {
    IntCounter::new(
        "standby_node_log_dropped_total",
        "Log lines that were dropped because standard error was blocked or failed.",
    )
}

impl DroppedLogLines {
    pub(super) fn new() -> Result<Self> {
        counter().map(|template| Self { template })
    }
}

impl Collector for DroppedLogLines {
    fn desc(&self) -> Vec<&Desc> {
        self.template.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let current = counter().expect("the template has the same name");
        current.inc_by(standby_stderr::dropped_lines());
        current.collect()
    }
}
