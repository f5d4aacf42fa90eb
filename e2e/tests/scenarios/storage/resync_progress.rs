//! A node that joins over a slow link is not ready until it has the data. The status, Events and
//! the operator's log show its progress.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::json;
use standby_api::StandbyClusterStatus;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::database::manifest;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, Delay};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::load::records::Records;
use standby_e2e::operator::{OPERATOR_NAMESPACE, operator_leader};

use crate::runner::TestEnv;

const RECORD_BYTES: usize = 900_000;
const RECORDS: usize = 160;
/// With this round trip, TCP's window stretches the transfer over several seconds.
const DELAY: Duration = Duration::from_millis(100);
const NEW: &str = "db-3";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let text = manifest("db").replace("instances: 3", "instances: 2");
    let db = env.database_with(&text).await?;
    let mut records = Records::new(RECORD_BYTES);
    records.write(&db.target().await?, RECORDS).await?;

    let used = [db.primary().await?, db.standby().await?];
    let used = [
        faults::host_of(cluster, &used[0])?.name,
        faults::host_of(cluster, &used[1])?.name,
    ];
    let free = HOSTS.into_iter().find(|host| !used.contains(host));
    let free = free.ok_or_else(|| Error::Unexpected("no host is free".to_owned()))?;
    let delay = Delay {
        min: DELAY,
        max: DELAY,
    };
    let slow = faults::delay_packets(cluster, free, delay).await?;
    db.patch_spec(&json!({"instances": 3})).await?;

    let resyncing = |status: &StandbyClusterStatus| {
        let row = status.nodes.iter().find(|row| row.name == NEW);
        match row {
            Some(row) if row.healthy || row.reason.contains("is resyncing") => Ok(status.clone()),
            other => Err(format!("{other:?}")),
        }
    };
    let during = db
        .wait_for_status("a resync", CLUSTER_READY_TIMEOUT, resyncing)
        .await?;
    eprintln!("       {}", during.phase.as_deref().unwrap_or_default());
    let is_ready = during
        .conditions
        .iter()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True");
    ensure(
        !is_ready && during.nodes_ready.as_deref() == Some("2/3"),
        || format!("the resync does not show: {during:?}"),
    )?;

    let lag = |status: &StandbyClusterStatus| match status.nodes.iter().find(|row| row.name == NEW)
    {
        Some(row) if row.healthy => Ok(row.lag),
        other => Err(format!("{other:?}")),
    };
    let lag = db
        .wait_for_status("the end of the resync", CLUSTER_READY_TIMEOUT, lag)
        .await?;
    ensure(lag == Some(0), || {
        format!("{NEW} is healthy with a lag of {lag:?}")
    })?;
    drop(slow);
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    records
        .expect_copy(NEW, &db.targets_of_pods().await?[NEW])
        .await?;
    expect_events_and_log(env).await
}

async fn expect_events_and_log(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let api = &env.cluster.api;
    poll_until("the Events of the resync", FAILOVER_TIMEOUT, async || {
        let events = api
            .shell(&env.namespace, "kubectl events --for sbc/db")
            .await;
        let events = events.map_err(|error| error.to_string())?;
        let has_both =
            events.contains("db-3 is resyncing") && events.contains("db-3 has caught up");
        has_both.then_some(()).ok_or(events)
    })
    .await?;
    let leader = operator_leader(cluster).await?.name_any();
    let log = api
        .kubectl(&["logs", "-n", OPERATOR_NAMESPACE, &leader])
        .await?;
    ensure(log.contains("db-3 is resyncing"), || {
        "the log shows no progress".to_owned()
    })
}
