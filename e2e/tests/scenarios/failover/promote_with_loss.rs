//! Both in-sync volumes are lost, and the replica lags. Nothing happens until the administrator
//! approves a bounded data loss. Writes then resume once there is a standby, and the status keeps a
//! permanent record of the loss.

use etcd_client::{ResponseHeader, WatchOptions};
use kube::ResourceExt;
use standby_api::DataLoss;
use standby_api::reasons::EventReason;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::operator::pin_operator_to;
use standby_workload::{Load, Plan, Put, Workload, compare, now_us, read_back, read_back_locally};

use crate::runner::TestEnv;
use crate::support::forced_promotion;

const WRITES: usize = 300;
/// The minimum number of lost entries that the status must report.
const LAG_MIN: i64 = 250;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let db = Database::create(cluster, &env.namespace, "db").await?;
    let replica = db.replica().await?;
    pin_operator_to(cluster, host_of(cluster, &replica)?.name).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let load = Workload::start(Plan::new(db.target().await?, "w")).await?;
    load.wait_for_acks(WRITES).await?;
    let primary = db.primary().await?;
    let standby = db.standby().await?;
    let partition = faults::partition_pods(cluster, &primary, &replica).await?;
    load.wait_for_acks(WRITES).await?;
    let seen = header(&db).await?;
    wait_for_reported_lag(&db).await?;
    let name = replica.name_any();
    let held = read_back_locally(&db.targets_of_pods().await?[&name], "w/").await?;
    let fault_us = now_us();
    host_of(cluster, &primary)?.power_off().await?;
    host_of(cluster, &standby)?.power_off().await?;
    let gone_us = now_us();
    drop(partition);

    forced_promotion::promote(&db, &primary, &name).await?;
    load.wait_for_acks(WRITES).await?;
    load.report_gap("both in-sync volumes lost", fault_us)?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let losses = db.status().await?.data_loss;
    let recorded =
        |loss: &DataLoss| loss.node == name && loss.loses_up_to >= Some(loss.from + LAG_MIN);
    ensure(losses.iter().any(recorded), || {
        format!("the status does not record the loss: {losses:?}")
    })?;
    db.wait_for_event(EventReason::DataLossAccepted).await?;
    expect_loss_visible_to_clients(&db, &seen).await?;
    let must_survive = |put: &Put| held.contains_key(&put.key) || put.begun_us > gone_us;
    expect_only_lag_lost(&db, load, must_survive).await
}

/// A history with data loss is not linearizable, so the history checker does not apply. Instead,
/// checks that some writes were lost, but none that `must_survive` selects.
async fn expect_only_lag_lost(
    db: &Database<'_>,
    load: Workload,
    must_survive: impl Fn(&Put) -> bool,
) -> Result<()> {
    let (mut history, verdict) = load.finish().await?;
    history.puts.retain(must_survive);
    let kept = compare(&history, &read_back(&db.target().await?, "w/").await?);
    ensure(
        kept.lost_writes == 0 && kept.acknowledged_writes > WRITES,
        || format!("writes were lost beyond the replica's lag: {kept:?}"),
    )?;
    eprintln!(
        "       {} acknowledged writes were lost, as approved",
        verdict.lost_writes
    );
    ensure(verdict.lost_writes > 0, || {
        "no write was lost, so the test proves nothing".to_owned()
    })
}

async fn wait_for_reported_lag(db: &Database<'_>) -> Result<()> {
    db.wait_for_status("the status to report the lag", FAILOVER_TIMEOUT, |now| {
        match now.nodes.iter().filter_map(|row| row.lag).max() {
            // Nodes report at different times, so a small lag appears even without a fault.
            Some(lag) if lag >= 10 * LAG_MIN => Ok(()),
            lag => Err(format!("{lag:?}")),
        }
    })
    .await
}

async fn header(db: &Database<'_>) -> Result<ResponseHeader> {
    let mut client = db.target().await?.long_timeout_client().await?;
    let header = client.get("any", None).await?.take_header();
    header.ok_or_else(|| Error::Unexpected("a response without a header".to_owned()))
}

/// Checks that a client with the pre-loss header `seen` observes a different cluster and cannot
/// resume a watch.
async fn expect_loss_visible_to_clients(db: &Database<'_>, seen: &ResponseHeader) -> Result<()> {
    let now = header(db).await?;
    let another = now.cluster_id() != seen.cluster_id()
        && now.member_id() != seen.member_id()
        && now.raft_term() > seen.raft_term();
    ensure(another, || {
        format!("{seen:?} before the loss, {now:?} after")
    })?;
    let mut client = db.target().await?.long_timeout_client().await?;
    let from = WatchOptions::new().with_start_revision(seen.revision() + 1);
    let mut watch = client.watch("w/", Some(from.with_prefix())).await?;
    let _created = watch.message().await?;
    let answer = watch.message().await?;
    let compacted = answer
        .as_ref()
        .is_some_and(|response| response.canceled() && response.compact_revision() > 0);
    ensure(compacted, || {
        format!("a watch from a lost revision was not canceled: {answer:?}")
    })
}
