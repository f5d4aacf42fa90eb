//! Both in-sync volumes are lost, and the replica lags. Nothing happens until the administrator
//! approves a bounded data loss. Writes then resume once there is a standby, and the status keeps a
//! permanent record of the loss.

use std::time::Duration;

use etcd_client::{ResponseHeader, WatchOptions};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;
use standby_api::DataLoss;
use standby_api::names::ANNOTATION_ACCEPT_DATA_LOSS;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::product::{OPERATOR_CONTAINER, Product, leading_operator, one_operator_on};
use standby_e2e::workload::{
    Load, Plan, Put, Workload, compare, now_us, read_back, read_back_locally,
};

use crate::Stage;

const WRITES: usize = 300;
/// The minimum number of lost entries that the status must report.
const LAG_MIN: i64 = 250;
/// Kubernetes takes up to a minute to remove the pods of a deleted Node, and the operator waits as
/// long again for a recreated pod.
const LAST_RESORT_TIMEOUT: Duration = Duration::from_mins(4);

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let product = Product::create(cluster, &stage.namespace, "db").await?;
    let replica = product.replica().await?;
    one_operator_on(cluster, host_of(cluster, &replica)?.name).await?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;
    let load = Workload::start(Plan::new(product.target().await?, "w")).await?;
    load.more(WRITES).await?;
    let (primary, standby) = (product.primary().await?, product.standby().await?);
    let cut = faults::part_pods_both(cluster, &primary, &replica).await?;
    load.more(WRITES).await?;
    let seen = header(&product).await?;
    lag_is_recorded(&product).await?;
    let name = replica.name_any();
    let held = read_back_locally(&product.targets_of_pods().await?[&name], "w/").await?;
    let struck_us = now_us();
    host_of(cluster, &primary)?.power_off().await?;
    host_of(cluster, &standby)?.power_off().await?;
    let gone_us = now_us();
    drop(cut);

    // Restart the operator, so that the one that offers the forced promotion has never reached the
    // in-sync nodes.
    faults::kill_container(
        cluster,
        &leading_operator(cluster).await?,
        OPERATOR_CONTAINER,
    )?;
    end_for_certain(&product, &primary).await?;
    take_the_last_resort(&product, &name).await?;
    product
        .until("the promotion", FAILOVER_TIMEOUT, |now| {
            let promoted = now.primary.as_ref() == Some(&name);
            promoted
                .then_some(())
                .ok_or_else(|| format!("{:?}", now.why))
        })
        .await?;

    // With Strict durability, writes wait for a standby.
    faults::heal(cluster).await?;
    load.more(WRITES).await?;
    load.tell_gap("both in-sync volumes lost", struck_us)?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;
    let losses = product.status().await?.data_loss;
    let told = |loss: &DataLoss| loss.node == name && loss.loses_up_to >= Some(loss.from + LAG_MIN);
    ensure(losses.iter().any(told), || {
        format!("the status does not record the loss: {losses:?}")
    })?;
    product.tells("DataLossAccepted").await?;
    clients_can_tell(&product, &seen).await?;
    let stays = |put: &Put| held.contains_key(&put.key) || put.begun_us > gone_us;
    only_the_lag_is_lost(&product, load, stays).await
}

/// A history with data loss is not linearizable, so the history checker does not apply. Instead,
/// checks that some writes were lost, but none that `stays` selects.
async fn only_the_lag_is_lost(
    product: &Product<'_>,
    load: Workload,
    stays: impl Fn(&Put) -> bool,
) -> Result<()> {
    let (mut history, verdict) = load.finish().await?;
    history.puts.retain(stays);
    let kept = compare(&history, &read_back(&product.target().await?, "w/").await?);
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

async fn lag_is_recorded(product: &Product<'_>) -> Result<()> {
    product
        .until("the status to report the lag", FAILOVER_TIMEOUT, |now| {
            match now.nodes.iter().filter_map(|row| row.lag).max() {
                // Nodes report at different times, so a small lag appears even without a fault.
                Some(lag) if lag >= 10 * LAG_MIN => Ok(()),
                lag => Err(format!("{lag:?}")),
            }
        })
        .await
}

async fn header(product: &Product<'_>) -> Result<ResponseHeader> {
    let mut client = product.target().await?.patient_client().await?;
    let header = client.get("any", None).await?.take_header();
    header.ok_or_else(|| Error::Wrong("a response without a header".to_owned()))
}

/// Checks that a client with the pre-loss header `seen` observes a different cluster and cannot
/// resume a watch.
async fn clients_can_tell(product: &Product<'_>, seen: &ResponseHeader) -> Result<()> {
    let now = header(product).await?;
    let another = now.cluster_id() != seen.cluster_id()
        && now.member_id() != seen.member_id()
        && now.raft_term() > seen.raft_term();
    ensure(another, || {
        format!("{seen:?} before the loss, {now:?} after")
    })?;
    let mut client = product.target().await?.patient_client().await?;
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
async fn take_the_last_resort(product: &Product<'_>, name: &str) -> Result<()> {
    let offered = product
        .until(
            "the acceptDataLoss option",
            LAST_RESORT_TIMEOUT,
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
    let too_little = consent(product, name, offered.epoch, Some(1));
    product
        .order(ANNOTATION_ACCEPT_DATA_LOSS, &too_little)
        .await?;
    product
        .until("the insufficient approval to be rejected", FAILOVER_TIMEOUT, |now| {
            let refused = now
                .orders
                .iter()
                .find(|one| one.order == "accept-data-loss");
            match refused {
                Some(one) if format!("{:?}", one.outcome) == "Refused" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await?;
    let enough = consent(product, name, offered.epoch, offered.loses_up_to);
    product.order(ANNOTATION_ACCEPT_DATA_LOSS, &enough).await
}

/// Confirms that the unreachable primary is dead by deleting its Node. The status offers exactly
/// this command once Kubernetes reports the host as unreachable.
async fn end_for_certain(product: &Product<'_>, primary: &Pod) -> Result<()> {
    let last = Some(primary.name_any());
    let host = primary
        .spec
        .as_ref()
        .and_then(|spec| spec.node_name.as_deref());
    let host = host.unwrap_or_default();
    let offered = format!("kubectl delete node {host}");
    product
        .until("the option to delete the primary's Node", CLUSTER_READY_TIMEOUT, |now| {
            let mut options = now.options.iter();
            options
                .any(|one| one.node == last && one.command.as_ref() == Some(&offered))
                .then_some(())
                .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
        })
        .await?;
    let api = &product.cluster.api;
    api.kubectl(&["delete", "node", host]).await.map(drop)
}

fn consent(product: &Product<'_>, node: &str, epoch: Option<i64>, up_to: Option<i64>) -> String {
    let cluster = format!("{}/{}", product.namespace, product.name);
    json!({
        "cluster": cluster, "epoch": epoch, "node": node, "losesUpTo": up_to,
        "by": "a test", "why": "both in-sync hosts are lost",
    })
    .to_string()
}
