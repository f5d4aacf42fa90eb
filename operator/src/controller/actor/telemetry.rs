//! Turns the reconciler's reports into log lines and metrics.

use std::fmt::Display;

use standby_api::reasons::Fault;
use standby_core::Micros;
use standby_operator_core::reconciler::Report;
use standby_operator_core::tracker::Failover;
use tracing::{info, warn};

use crate::metrics::Metrics;

pub(super) fn record(metrics: &Metrics, report: Report) {
    match report {
        Report::ViewRecorded { view, change, why } => {
            info!(epoch = view.epoch.0, ?change, %view, %why, "recorded");
        }
        Report::ViewConfirmed => metrics.views_recorded.inc(),
        Report::PrimaryChanged(fault) => {
            let label = fault.map_or("", Fault::as_str);
            metrics.failovers.with_label_values(&[label]).inc();
        }
        Report::PlanSuperseded => info!("a different view was recorded; planning again"),
        Report::EndpointOverwritten => {
            info!("another client wrote the read-write slice; reading the recorded view");
        }
        Report::FailoverCompleted(failover) => failover_completed(metrics, &failover),
        Report::StepFailed(step, error) => step_failed(metrics, step.label(), &error),
    }
}

pub(super) fn step_failed(metrics: &Metrics, step: &'static str, error: &dyn Display) {
    metrics.reconcile_errors.with_label_values(&[step]).inc();
    warn!(step, %error, "reconcile step failed; retrying");
}

fn failover_completed(metrics: &Metrics, failover: &Failover) {
    let elapsed_ms =
        |at: Option<Micros>| i64::try_from(at?.since(failover.noticed).as_millis()).ok();
    metrics.record_step("detected", elapsed_ms(Some(failover.detected)));
    metrics.record_step("recorded", elapsed_ms(failover.recorded));
    metrics.record_step("promoted", elapsed_ms(failover.promoted));
    metrics.record_step("announced", elapsed_ms(failover.published));
    metrics.record_step("synchronous", elapsed_ms(failover.synchronous));
    info!(
        from = %failover.old, to = %failover.new, fault = %failover.reason,
        total_ms = elapsed_ms(failover.synchronous),
        unavailable_ms = failover.unavailable().map(Micros::as_millis), "writes have resumed"
    );
}
