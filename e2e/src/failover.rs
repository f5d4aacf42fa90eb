//! Triggers one failover and measures it, from the client side and from the status. Shared by the
//! demo, the tests and the benchmarks.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde::Serialize;
use standby_api::FailoverStatus;
use standby_api::names::SWITCHOVER_ANY;
use standby_workload::measurement::steps_after;
pub use standby_workload::measurement::{Measurement, WRITES_AROUND, timeline};

use crate::database::{Database, NODE_CONTAINER};
use crate::error::{Error, Result};
use crate::faults;
use crate::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use crate::operator::operator_leader;
use standby_workload::{Load, now_us};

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
            .map_or_default(|one| steps_after(one, at_us)),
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
