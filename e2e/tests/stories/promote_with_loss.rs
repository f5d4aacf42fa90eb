//! Both volumes that had everything are gone, and the third node lags. Nothing happens until somebody
//! consents, naming how much may be lost; then writes go on with the next second copy, and the loss
//! stands in the status for ever.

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
/// So many entries the replica lacks at least, by the status.
const LAG_MIN: i64 = 250;
/// Kubernetes takes up to a minute to remove the pods of a host that was deleted, and a pod that was made anew counts as
/// on its way for as long.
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

    // Who offers the last resort has never heard those that had everything.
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

    // Strict as it is, it waits for a second copy.
    faults::heal(cluster).await?;
    load.more(WRITES).await?;
    load.tell_gap("both volumes gone", struck_us)?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;
    let losses = product.status().await?.data_loss;
    let told = |loss: &DataLoss| loss.node == name && loss.loses_up_to >= Some(loss.from + LAG_MIN);
    ensure(losses.iter().any(told), || {
        format!("the status does not tell of the loss: {losses:?}")
    })?;
    product.tells("DataLossAccepted").await?;
    clients_can_tell(&product, &seen).await?;
    let stays = |put: &Put| held.contains_key(&put.key) || put.begun_us > gone_us;
    only_the_lag_is_lost(&product, load, stays).await
}

/// A history with a loss is not linearizable, so porcupine has nothing to say of it. Instead: something is lost, and
/// nothing of what `stays`.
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
        || format!("more is lost than the replica lacked: {kept:?}"),
    )?;
    eprintln!(
        "       {} acknowledged writes were given up",
        verdict.lost_writes
    );
    ensure(verdict.lost_writes > 0, || {
        "nothing was lost: the story proves nothing".to_owned()
    })
}

async fn lag_is_recorded(product: &Product<'_>) -> Result<()> {
    product
        .until("the lag to be told", FAILOVER_TIMEOUT, |now| {
            match now.nodes.iter().filter_map(|row| row.lag).max() {
                // Reports are not of one moment, so some lag is seen without a fault.
                Some(lag) if lag >= 10 * LAG_MIN => Ok(()),
                lag => Err(format!("{lag:?}")),
            }
        })
        .await
}

async fn header(product: &Product<'_>) -> Result<ResponseHeader> {
    let mut client = product.target().await?.patient_client().await?;
    let header = client.get("any", None).await?.take_header();
    header.ok_or_else(|| Error::Wrong("an answer without header".to_owned()))
}

/// Whoever has `seen` what is lost meets another cluster, and cannot resume a watch.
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
        format!("a watch from what is lost got {answer:?}")
    })
}

/// Consents to too little, which is refused, and then to what is offered.
async fn take_the_last_resort(product: &Product<'_>, name: &str) -> Result<()> {
    let offered = product
        .until(
            "the last resort to be offered",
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
        .until("too little to be refused", FAILOVER_TIMEOUT, |now| {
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

/// Nobody can say whether a primary lives that nobody hears, until somebody vouches that its host is off: by the very
/// command that is offered once Kubernetes says that the host does not answer.
async fn end_for_certain(product: &Product<'_>, primary: &Pod) -> Result<()> {
    let last = Some(primary.name_any());
    let host = primary
        .spec
        .as_ref()
        .and_then(|spec| spec.node_name.as_deref());
    let host = host.unwrap_or_default();
    let offered = format!("kubectl delete node {host}");
    product
        .until("its end to be offered", CLUSTER_READY_TIMEOUT, |now| {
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
        "by": "a test", "why": "both hosts that had everything are gone",
    })
    .to_string()
}
