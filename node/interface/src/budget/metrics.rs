//! What the budget publishes: its Prometheus metrics, and its longest wait for the operator.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{IntCounterVec, Opts, PullingGauge, Registry};

use super::{Budget, Eviction, Shared};

/// The budgets of this process's servers. A node has one.
static PUBLISHED: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

/// The [longest wait](Budget::longest_wait) of the budgets whose metrics are registered.
#[must_use]
pub fn longest_published_wait() -> Duration {
    let published = PUBLISHED.lock();
    let budgets = published.iter().filter_map(Weak::upgrade);
    let waits = budgets.map(|shared| Budget { shared }.longest_wait());
    waits.max().unwrap_or_default()
}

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
    /// Adds the budget's metrics to `registry`, and includes it in [`longest_published_wait`].
    ///
    /// # Errors
    /// If the registry already has the metrics of another budget.
    #[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
    pub fn register_metrics(&self, registry: &Registry) -> prometheus::Result<()> {
        let mut published = PUBLISHED.lock();
        published.retain(|shared| shared.strong_count() > 0);
        published.push(Arc::downgrade(&self.shared));
        drop(published);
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
