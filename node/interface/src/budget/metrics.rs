//! The budget's Prometheus metrics.

use prometheus::{IntCounterVec, Opts, PullingGauge, Registry};

use super::{Budget, Eviction};

impl Eviction {
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Release => "released",
            Self::Abort => "aborted",
        }
    }
}

pub(super) fn eviction_counters() -> IntCounterVec {
    let help = "Responses whose memory was taken back from a slow client.";
    let options = Opts::new("standby_node_response_evictions_total", help);
    let counters = IntCounterVec::new(options, &["outcome"]).expect("the names are valid");
    for eviction in [Eviction::Release, Eviction::Abort] {
        counters.with_label_values(&[eviction.label()]);
    }
    counters
}

impl Budget {
    /// Adds the budget's metrics to `registry`.
    ///
    /// # Errors
    /// If the registry already has the metrics of another budget.
    #[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
    pub fn register_metrics(&self, registry: &Registry) -> prometheus::Result<()> {
        let gauge = |name: &str, help: &str, value: fn(&Self) -> u64| {
            let budget = self.clone();
            let gauge = PullingGauge::new(name, help, Box::new(move || value(&budget) as f64))?;
            registry.register(Box::new(gauge))
        };
        gauge(
            "standby_node_response_budget_bytes",
            "The memory that all responses may take.",
            Self::capacity,
        )?;
        gauge(
            "standby_node_response_reserved_bytes",
            "The memory that responses have reserved.",
            Self::reserved,
        )?;
        gauge(
            "standby_node_waiting_reads",
            "Large reads that wait for their turn or for memory.",
            |budget| budget.waiting() as u64,
        )?;
        gauge(
            "standby_node_longest_read_wait_seconds",
            "For how long the oldest large read has waited for its turn or for memory.",
            |budget| budget.longest_wait().as_secs(),
        )?;
        registry.register(Box::new(self.shared.evictions.clone()))
    }
}
