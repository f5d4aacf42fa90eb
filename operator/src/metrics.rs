//! Prometheus metrics, in a dedicated registry.

mod clusters;
mod status;

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};
use standby_api::GroupStatus;
use standby_api::backup::BackupStatus;
use standby_api::migration::MirrorStatus;

use self::clusters::Clusters;
use self::status::{BACKUPS, GROUPS, MIRRORS, StatusMetrics};
use crate::k8s::priority_limiter::Priority;
use crate::key::Key;

/// Histogram buckets for failover steps, in seconds.
const STEP_BUCKETS_SECONDS: [f64; 14] = [
    0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 1.5, 2.0, 4.0, 8.0, 16.0, 60.0,
];

/// Histogram buckets for Kubernetes API calls, in seconds.
const CALL_BUCKETS_SECONDS: [f64; 10] = [0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 2.0, 30.0];

/// Queue time and duration of Kubernetes API calls. Global because call sites have no access to
/// [`Metrics`].
pub static CALLS: LazyLock<Calls> = LazyLock::new(Calls::new);

/// Latency of Kubernetes API calls, by priority.
pub struct Calls {
    queued: HistogramVec,
    duration: HistogramVec,
}

impl Calls {
    fn new() -> Self {
        let histogram = |name: &str, help: &str| {
            let opts = HistogramOpts::new(name, help).buckets(CALL_BUCKETS_SECONDS.to_vec());
            HistogramVec::new(opts, &["rank"]).expect("valid metric names")
        };
        Self {
            queued: histogram(
                "standby_operator_api_wait_seconds",
                "Time that Kubernetes API calls spent queued in the operator",
            ),
            duration: histogram(
                "standby_operator_api_call_seconds",
                "Duration of Kubernetes API calls, including failed ones",
            ),
        }
    }

    /// Records how long a call was queued.
    pub fn queued(&self, priority: Priority, time: Duration) {
        let queued = self.queued.with_label_values(&[priority.name()]);
        queued.observe(time.as_secs_f64());
    }

    /// Records the duration of a call, whether it succeeded or not.
    pub fn duration(&self, priority: Priority, time: Duration) {
        let duration = self.duration.with_label_values(&[priority.name()]);
        duration.observe(time.as_secs_f64());
    }
}

/// The operator's metrics.
pub struct Metrics {
    registry: Registry,
    /// 1 while this replica is the leader.
    pub is_leader: IntGauge,
    /// The clusters on the leader's host that this follower is connected to.
    pub monitored_clusters: IntGauge,
    /// Failovers and switchovers, by fault.
    pub failovers: IntCounterVec,
    /// Views recorded.
    pub views_recorded: IntCounter,
    /// Failed reconcile steps, by step.
    pub reconcile_errors: IntCounterVec,
    /// The metrics of each cluster.
    pub per_cluster: Clusters,
    /// The size and lag of replica groups.
    pub groups: StatusMetrics<GroupStatus>,
    /// The state of backups.
    pub backups: StatusMetrics<BackupStatus>,
    /// The state of mirrors.
    pub mirrors: StatusMetrics<MirrorStatus>,
    failover_steps: HistogramVec,
    clusters: IntGaugeVec,
}

impl Metrics {
    /// Creates and registers all metrics.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        registry.register(Box::new(CALLS.queued.clone()))?;
        registry.register(Box::new(CALLS.duration.clone()))?;
        #[cfg(target_os = "linux")]
        registry.register(Box::new(
            prometheus::process_collector::ProcessCollector::for_self(),
        ))?;
        let counters =
            |name, help, labels: &[&str]| IntCounterVec::new(Opts::new(name, help), labels);
        let metrics = Self {
            is_leader: IntGauge::new(
                "standby_operator_is_leader",
                "1 while this replica is the leader",
            )?,
            monitored_clusters: IntGauge::new(
                "standby_operator_monitored_clusters",
                "Clusters with a primary or standby on the leader's host that this follower is connected to",
            )?,
            failovers: counters(
                "standby_operator_failovers_total",
                "Failovers and switchovers, by fault",
                &["fault"],
            )?,
            views_recorded: IntCounter::new(
                "standby_operator_views_recorded_total",
                "Views recorded",
            )?,
            reconcile_errors: counters(
                "standby_operator_reconcile_errors_total",
                "Failed reconcile steps",
                &["step"],
            )?,
            failover_steps: HistogramVec::new(
                HistogramOpts::new(
                    "standby_operator_failover_step_seconds",
                    "Time from the first sign of a failure to the completion of each failover step",
                )
                .buckets(STEP_BUCKETS_SECONDS.to_vec()),
                &["step"],
            )?,
            clusters: IntGaugeVec::new(
                Opts::new(
                    "standby_operator_clusters",
                    "Number of clusters, by condition type and status",
                ),
                &["condition", "status"],
            )?,
            per_cluster: Clusters::new()?,
            groups: StatusMetrics::new(&registry, GROUPS, Some(|group| group.name.clone()))?,
            backups: StatusMetrics::new(&registry, BACKUPS, None)?,
            mirrors: StatusMetrics::new(&registry, MIRRORS, None)?,
            registry,
        };
        let registry = &metrics.registry;
        registry.register(Box::new(metrics.is_leader.clone()))?;
        registry.register(Box::new(metrics.monitored_clusters.clone()))?;
        registry.register(Box::new(metrics.failovers.clone()))?;
        registry.register(Box::new(metrics.views_recorded.clone()))?;
        registry.register(Box::new(metrics.reconcile_errors.clone()))?;
        registry.register(Box::new(metrics.failover_steps.clone()))?;
        registry.register(Box::new(metrics.clusters.clone()))?;
        registry.register(Box::new(metrics.per_cluster.clone()))?;
        Ok(metrics)
    }

    /// Stops counting a cluster.
    pub fn forget(&self, key: &Key) {
        self.per_cluster.forget(key);
        self.groups.record(key, &[]);
        self.backups.record(key, None);
        self.mirrors.record(key, None);
    }

    /// Records when a failover step completed.
    pub fn record_step(&self, step: &str, after_ms: Option<i64>) {
        if let Some(after) = after_ms.and_then(|ms| i32::try_from(ms).ok()) {
            self.failover_steps
                .with_label_values(&[step])
                .observe(f64::from(after) / 1_000.0);
        }
    }

    /// Renders the metrics in the Prometheus text format.
    pub fn text(&self) -> Result<String, prometheus::Error> {
        self.groups.refresh();
        self.backups.refresh();
        self.mirrors.refresh();
        self.clusters.reset();
        self.per_cluster.count_conditions(&self.clusters);
        TextEncoder::new().encode_to_string(&self.registry.gather())
    }
}

#[cfg(test)]
mod tests;
