//! A failover as its clients and the cluster's status saw it.

use std::collections::BTreeMap;

use serde::Serialize;
use standby_api::{FailoverStatus, FailoverSteps};
use standby_e2e_base::error::{Error, Result};

use crate::Load;

/// The measurements of one failover.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Measurement {
    /// The name of the fault.
    pub fault: &'static str,
    /// The time of the fault, in microseconds since the Unix epoch.
    #[serde(skip)]
    pub fault_us: i64,
    /// The longest time without an acknowledged write, in milliseconds.
    pub gap_ms: f64,
    /// The start of that gap, in milliseconds after the fault. Negative if it began before.
    pub gap_began_ms: i64,
    /// The completion time of each step, in milliseconds after the fault.
    pub steps: BTreeMap<&'static str, i64>,
    /// The node that failed.
    pub from: String,
    /// The primary after the failover.
    pub to: String,
}

impl Measurement {
    /// The same failover with the write gap of `load`, under another name.
    pub fn seen_by(&self, name: &'static str, load: &(impl Load + ?Sized)) -> Result<Self> {
        let gap = load.longest_gap(self.fault_us);
        let gap =
            gap.ok_or_else(|| Error::Unexpected("nothing was written after the fault".to_owned()))?;
        Ok(Self {
            fault: name,
            gap_ms: gap.millis(),
            gap_began_ms: (gap.from_us - self.fault_us) / 1_000,
            ..self.clone()
        })
    }
}

/// Writes to acknowledge before and after a fault, so that the gap has two ends.
pub const WRITES_AROUND: usize = 200;

/// Converts step times, which the status counts from the first suspicion, to times since the fault.
pub fn steps_after(failover: &FailoverStatus, at_us: i64) -> BTreeMap<&'static str, i64> {
    let noticed_ms = (failover.time.0.as_microsecond() - at_us) / 1000;
    let FailoverSteps {
        detected_ms,
        view_recorded_ms,
        promoted_ms,
        announced_ms,
        synchronous_again_ms,
    } = failover.steps;
    [
        ("noticedMs", Some(0)),
        ("detectedMs", detected_ms),
        ("viewRecordedMs", view_recorded_ms),
        ("promotedMs", promoted_ms),
        ("announcedMs", announced_ms),
        ("synchronousAgainMs", synchronous_again_ms),
    ]
    .into_iter()
    .filter_map(|(name, after)| Some((name, noticed_ms + after?)))
    .collect()
}

/// Formats the steps of a failover for the terminal.
pub fn timeline(measurement: &Measurement) -> String {
    let titles = [
        ("noticedMs", "suspected"),
        ("detectedMs", "detected"),
        ("viewRecordedMs", "view recorded"),
        ("promotedMs", "promoted"),
        ("announcedMs", "endpoint published"),
        ("synchronousAgainMs", "standby in sync"),
    ];
    let mut lines = vec![format!(
        "  {}: {} -> {}",
        measurement.fault, measurement.from, measurement.to
    )];
    for (key, title) in titles {
        if let Some(after) = measurement.steps.get(key) {
            lines.push(format!("    {title:<18} {after:>6} ms"));
        }
    }
    lines.push(format!(
        "    {:<18} {:>6.0} ms",
        "writes paused", measurement.gap_ms
    ));
    lines.join("\n")
}
