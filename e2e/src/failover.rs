//! Triggers one failover and measures it, from the client side and from the status. Shared by the
//! demo, the tests and the benchmarks.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde::Serialize;
use standby_api::names::SWITCHOVER_ANY;
use standby_api::{FailoverStatus, FailoverSteps};

use crate::database::{Database, NODE_CONTAINER};
use crate::error::{Error, Result};
use crate::faults;
use crate::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use crate::operator::operator_leader;
use crate::workload::{Load, now_us};

/// The fault that triggers a measured failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// SIGKILL to the primary's process.
    PrimaryKilled,
    /// The primary's host loses power.
    PrimaryHostGone,
    /// The primary's host loses power while it also runs the operator leader (see [`arrange`]).
    LeaderAndPrimaryGone,
    /// SIGKILL to the synchronous standby's process.
    StandbyKilled,
    /// A requested switchover, without any failure.
    Switchover,
}

impl Fault {
    /// The name in reports and for `--only`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::PrimaryKilled => "primary-killed",
            Self::PrimaryHostGone => "primary-host-gone",
            Self::LeaderAndPrimaryGone => "leader-and-primary-gone",
            Self::StandbyKilled => "standby-killed",
            Self::Switchover => "switchover",
        }
    }
}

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

/// Waits for a Ready cluster, injects the fault, and waits for writes to resume. Call [`heal`]
/// afterwards.
pub async fn measure(
    db: &Database<'_>,
    workload: &(impl Load + ?Sized),
    fault: Fault,
) -> Result<(Measurement, Option<FailoverStatus>)> {
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    workload.wait_for_acks(WRITES_AROUND).await?;
    let before = db.status().await?;
    let epoch = before.epoch.unwrap_or(0);
    let victim = match fault {
        Fault::StandbyKilled => db.standby().await?,
        _ => db.primary().await?,
    };
    let at_us = now_us();
    inject(db, &victim, fault).await?;
    workload.wait_for_acks(WRITES_AROUND).await?;
    let failover = match fault {
        Fault::StandbyKilled => None,
        _ => Some(db.wait_for_failover_after(epoch).await?),
    };
    let measurement = Measurement {
        fault: fault.name(),
        fault_us: at_us,
        gap_ms: 0.0,
        gap_began_ms: 0,
        steps: failover
            .as_ref()
            .map(|one| steps_after(one, at_us))
            .unwrap_or_default(),
        from: victim.name_any(),
        to: db.status().await?.primary.unwrap_or_default(),
    };
    Ok((measurement.seen_by(fault.name(), workload)?, failover))
}

/// Reverts the fault of [`measure`] and waits for the failed node to rejoin.
pub async fn heal(db: &Database<'_>, measurement: &Measurement) -> Result<()> {
    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&measurement.from).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

async fn inject(db: &Database<'_>, victim: &Pod, fault: Fault) -> Result<()> {
    match fault {
        Fault::PrimaryKilled | Fault::StandbyKilled => {
            faults::kill_container(db.cluster, victim, NODE_CONTAINER)
        }
        Fault::PrimaryHostGone | Fault::LeaderAndPrimaryGone => {
            faults::host_of(db.cluster, victim)?.power_off().await
        }
        Fault::Switchover => request_switchover_now(db, SWITCHOVER_ANY).await,
    }
}

async fn request_switchover_now(db: &Database<'_>, to: &str) -> Result<()> {
    let epoch = db.status().await?.epoch.unwrap_or(0);
    db.request_switchover(to, epoch).await
}

/// Moves the primary onto the operator leader's host or away from it, as `fault` requires, so that
/// the measurement does not depend on scheduling.
pub async fn arrange(db: &Database<'_>, fault: Fault) -> Result<()> {
    let together = match fault {
        Fault::LeaderAndPrimaryGone => true,
        Fault::PrimaryHostGone => false,
        Fault::PrimaryKilled | Fault::StandbyKilled | Fault::Switchover => return Ok(()),
    };
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let host = operator_leader(db.cluster).await?;
    let host = faults::host_of(db.cluster, &host)?.name;
    let mut to = None;
    for node in db.status().await?.nodes {
        let pod = db.pod(&node.name).await?;
        let here = faults::host_of(db.cluster, &pod)?.name == host;
        if here == together {
            let is_primary = db.primary().await?.name_any() == node.name;
            to = Some(node.name);
            if is_primary {
                return Ok(());
            }
        }
    }
    let to = to.ok_or_else(|| {
        Error::Unexpected(format!("no node is on a host that suits {}", fault.name()))
    })?;
    switch_over_to(db, &to).await
}

/// Makes the node `to` the primary, and waits until the cluster is Ready again.
pub async fn switch_over_to(db: &Database<'_>, to: &str) -> Result<()> {
    request_switchover_now(db, to).await?;
    db.wait_for_status("the switchover", FAILOVER_TIMEOUT, |status| {
        if status.primary.as_deref() == Some(to) {
            Ok(())
        } else {
            Err(format!("{:?} is primary, not {to}", status.primary))
        }
    })
    .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

/// Converts step times, which the status counts from the first suspicion, to times since the fault.
fn steps_after(failover: &FailoverStatus, at_us: i64) -> BTreeMap<&'static str, i64> {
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
