//! Both in-sync volumes are lost, and the replica lags. Nothing happens until the administrator
//! approves a bounded data loss. Writes then resume once there is a standby, and the status keeps a
//! permanent record of the loss.

use std::time::Duration;

use etcd_client::{ResponseHeader, WatchOptions};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;
use standby_api::names::ANNOTATION_ACCEPT_DATA_LOSS;
use standby_api::reasons::EventReason;
use standby_api::{DataLoss, OrderOutcome};
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::operator::{OPERATOR_CONTAINER, operator_leader, pin_operator_to};
use standby_e2e::workload::{
    Load, Plan, Put, Workload, compare, now_us, read_back, read_back_locally,
};

use crate::runner::TestEnv;

const WRITES: usize = 300;
/// The minimum number of lost entries that the status must report.
const LAG_MIN: i64 = 250;
/// Kubernetes takes up to a minute to remove the pods of a deleted Node, and the operator waits as
/// long again for a recreated pod.
const DATA_LOSS_OPTION_TIMEOUT: Duration = Duration::from_mins(4);

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let db = Database::create(cluster, &env.namespace, "db").await?;
    let replica = db.replica().await?;
    pin_operator_to(cluster, host_of(cluster, &replica)?.name).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let load = Workload::start(Plan::new(db.target().await?, "w")).await?;
    load.wait_for_acks(WRITES).await?;
    let (primary, standby) = (db.primary().await?, db.standby().await?);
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

    // Restart the operator, so that the one that offers the forced promotion has never reached the
    // in-sync nodes.
    faults::kill_container(
        cluster,
        &operator_leader(cluster).await?,
        OPERATOR_CONTAINER,
    )?;
    confirm_primary_dead(&db, &primary).await?;
    approve_data_loss(&db, &name).await?;
    db.wait_for_status("the promotion", FAILOVER_TIMEOUT, |now| {
        let promoted = now.primary.as_ref() == Some(&name);
        promoted
            .then_some(())
            .ok_or_else(|| format!("{:?}", now.why))
    })
    .await?;

    // With Strict durability, writes wait for a standby.
    faults::heal(cluster).await?;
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
        .is_some_and(|it| it.canceled() && it.compact_revision() > 0);
    ensure(compacted, || {
        format!("a watch from a lost revision was not canceled: {answer:?}")
    })
}

/// Approves too small a loss, which is rejected, and then the loss that the status offers.
async fn approve_data_loss(db: &Database<'_>, name: &str) -> Result<()> {
    let offered = db
        .wait_for_status(
            "the acceptDataLoss option",
            DATA_LOSS_OPTION_TIMEOUT,
            |now| {
                let option = now.options.iter().find(|one| {
                    one.action == "acceptDataLoss" && one.node.as_deref() == Some(name)
                });
                option
                    .cloned()
                    .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
            },
        )
        .await?;
    let too_little = approval(db, name, offered.epoch, Some(1));
    db.annotate(ANNOTATION_ACCEPT_DATA_LOSS, &too_little)
        .await?;
    db.wait_for_status(
        "the insufficient approval to be rejected",
        FAILOVER_TIMEOUT,
        |now| {
            let refused = now
                .orders
                .iter()
                .find(|one| one.order == "accept-data-loss");
            match refused {
                Some(one) if one.outcome == OrderOutcome::Refused => Ok(()),
                other => Err(format!("{other:?}")),
            }
        },
    )
    .await?;
    let enough = approval(db, name, offered.epoch, offered.loses_up_to);
    db.annotate(ANNOTATION_ACCEPT_DATA_LOSS, &enough).await
}

/// Confirms that the unreachable primary is dead by deleting its Node. The status offers exactly
/// this command once Kubernetes reports the host as unreachable.
async fn confirm_primary_dead(db: &Database<'_>, primary: &Pod) -> Result<()> {
    let last = Some(primary.name_any());
    let host = primary
        .spec
        .as_ref()
        .and_then(|spec| spec.node_name.as_deref());
    let host = host.unwrap_or_default();
    let offered = format!("kubectl delete node {host}");
    db.wait_for_status(
        "the option to delete the primary's Node",
        CLUSTER_READY_TIMEOUT,
        |now| {
            let mut options = now.options.iter();
            options
                .any(|one| one.node == last && one.command.as_ref() == Some(&offered))
                .then_some(())
                .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
        },
    )
    .await?;
    let api = &db.cluster.api;
    api.kubectl(&["delete", "node", host]).await.map(drop)
}

fn approval(db: &Database<'_>, node: &str, epoch: Option<i64>, up_to: Option<i64>) -> String {
    let cluster = format!("{}/{}", db.namespace, db.name);
    json!({
        "cluster": cluster, "epoch": epoch, "node": node, "losesUpTo": up_to,
        "by": "a test", "why": "both in-sync hosts are lost",
    })
    .to_string()
}
