//! Planned changes under clients with default settings, of which no request may fail.

use std::time::Duration;

use kube::ResourceExt;
use standby_e2e::database::Database;
use standby_e2e::error::Result;
use standby_e2e::failover::switch_over_to;
use standby_e2e::faults::host_of;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::default_client::{DefaultClient, Settings};
use standby_workload::{Load, now_us};

pub const SETTINGS: Settings = Settings {
    deadline: Duration::from_secs(5),
    observe: true,
};

#[derive(Clone, Copy, Debug)]
pub enum Change {
    Switchover,
    Drain,
    RollingUpdate,
}

/// Makes `change`, and keeps `clients` writing for `linger` afterwards, during which the former
/// primary closes its connections.
pub async fn expect_no_failure(
    db: &Database<'_>,
    change: Change,
    clients: Vec<(&str, DefaultClient)>,
    linger: Duration,
) -> Result<()> {
    let began_us = now_us();
    match change {
        Change::Switchover => switch_over_to(db, &db.standby().await?.name_any()).await?,
        Change::Drain => drain(db).await?,
        Change::RollingUpdate => db.replace_every_pod().await?,
    }
    let until_us = now_us() + i64::try_from(linger.as_micros()).unwrap_or(i64::MAX);
    for (address, client) in clients {
        client.wait_for_all_clients(until_us).await?;
        let title = format!("{change:?} through {address}");
        client.report_gap(&title, began_us)?;
        client.finish_without_failure(db, &title).await?;
    }
    Ok(())
}

async fn drain(db: &Database<'_>) -> Result<()> {
    let primary = db.primary().await?;
    let host = host_of(db.cluster, &primary)?.node();
    let drained = db.drain(&host, CLUSTER_READY_TIMEOUT).await;
    db.cluster.api.kubectl(&["uncordon", &host]).await?;
    drained?;
    db.wait_for_replacement(&primary).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}
