//! Failovers underneath an application that holds a lock with a lease.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::cluster::host::Host;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::failover::switch_over_to;
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::operator::wait_for_operators;
use tokio::time::sleep;

use crate::runner::OPERATORS;

/// A failover adds a second to every lease, and its expiry takes a moment.
pub const EXPIRY_MARGIN: Duration = Duration::from_secs(3);

/// Kills the primary. Then each host but the application's, `own`, gets the primary and loses
/// power. `check` runs once a lease of `ttl` would have expired, and again after the recovery.
pub async fn lose_primaries(
    db: &Database<'_>,
    own: Host,
    ttl: Duration,
    check: impl AsyncFn() -> Result<()>,
) -> Result<()> {
    let kill = async { faults::kill_container(db.cluster, &db.primary().await?, NODE_CONTAINER) };
    Box::pin(outage(db, "was killed", kill, ttl, &check)).await?;
    for node in db.status().await?.nodes {
        let host = faults::host_of(db.cluster, &db.pod(&node.name).await?)?;
        if host.name == own.name {
            continue;
        }
        if db.primary().await?.name_any() != node.name {
            switch_over_to(db, &node.name).await?;
        }
        Box::pin(outage(db, "lost its host", host.power_off(), ttl, &check)).await?;
    }
    Ok(())
}

async fn outage(
    db: &Database<'_>,
    what: &str,
    fault: impl Future<Output = Result<()>>,
    ttl: Duration,
    check: &impl AsyncFn() -> Result<()>,
) -> Result<()> {
    let before = db.status().await?;
    let primary = before.primary.unwrap_or_default();
    let context = |error| Error::Unexpected(format!("after {primary} {what}: {error}"));
    fault.await?;
    let failover = db
        .wait_for_failover_after(before.epoch.unwrap_or(0))
        .await?;
    ensure(failover.from != failover.to, || {
        format!("the primary did not change: {failover:?}")
    })?;
    sleep(ttl + EXPIRY_MARGIN).await;
    check().await.map_err(context)?;

    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&primary).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    // The next fault may hit the other operator's host.
    wait_for_operators(db.cluster, OPERATORS).await?;
    check().await.map_err(context)?;
    eprintln!("       the application kept its leader when {primary} {what}");
    Ok(())
}
