//! Metrics of the scrub.

use std::sync::Arc;

use prometheus::{PullingGauge, Registry, Result};
use standby_control::v1::ScrubReport;

use crate::replication::ScrubShared;

#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
pub(super) fn register(registry: &Registry, scrub: &Arc<ScrubShared>) -> Result<()> {
    let gauge = |name: &str, help: &str, value: fn(&ScrubReport) -> f64| {
        let scrub = Arc::clone(scrub);
        let value = Box::new(move || value(&scrub.report.lock()));
        registry.register(Box::new(PullingGauge::new(name, help, value)?))
    };
    gauge(
        "standby_node_scrub_damaged_files",
        "Files that the scrub has found damaged, up to 16.",
        |report| report.findings.len() as f64,
    )?;
    gauge(
        "standby_node_scrub_running",
        "1 while a scrub pass is unfinished.",
        |report| report.pass.is_some().into(),
    )?;
    gauge(
        "standby_node_scrub_failing",
        "1 while the scrub cannot read a file for a reason other than damage.",
        |report| (!report.failure.is_empty()).into(),
    )?;
    gauge(
        "standby_node_scrub_last_clean_timestamp_seconds",
        "When the last pass without findings ended; 0 if none did.",
        |report| report.last_clean_unix as f64,
    )?;
    registry.register(Box::new(scrub.counters.verified_bytes.clone()))?;
    registry.register(Box::new(scrub.counters.passes.clone()))
}
