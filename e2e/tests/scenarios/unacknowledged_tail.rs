//! The primary is partitioned from the standby, so its log has an unacknowledged tail when its host
//! fails. The standby takes over, and the old primary truncates the tail when it rejoins.

use standby_e2e::audit::Audit;
use standby_e2e::command::until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::product::{Product, scale_operator};
use standby_e2e::workload::{Load, now_us};

use crate::Stage;

/// A write gap that machine load cannot explain, in microseconds.
const SILENCE_US: i64 = 1_000_000;

pub async fn run(stage: &Stage) -> Result<()> {
    let product = Product::create(&stage.cluster, &stage.namespace, "db").await?;
    let workload = Audit::start(&product).await?;
    workload.more(200).await?;

    // Stop the operators, so that the standby is not replaced.
    scale_operator(&stage.cluster, 0).await?;
    let (old, standby) = (product.primary().await?, product.standby().await?);
    let struck_us = now_us();
    let cut = faults::part_pods(&stage.cluster, &old, &standby).await?;
    until(
        "writes to stall",
        FAILOVER_TIMEOUT,
        async || match now_us() - workload.last_acknowledged_us() {
            silence if silence > SILENCE_US => Ok(()),
            silence => Err(format!("the last acknowledgment was {silence} us ago")),
        },
    )
    .await?;
    host_of(&stage.cluster, &old)?.power_off().await?;
    cut.undo();
    scale_up_elsewhere(stage).await?;
    workload.more(200).await?;
    workload.tell_gap("partition, host down, no operator", struck_us)?;

    faults::heal(&stage.cluster).await?;
    scale_operator(&stage.cluster, 2).await?;
    let name = old.metadata.name.clone().unwrap_or_default();
    product.healthy(&name).await?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;
    // The history check compares every node's events, including the old primary's.
    let verdict = workload.finish_clean(&stage.namespace).await?;
    ensure(verdict.in_doubt > 0, || {
        "no write was left in doubt".to_owned()
    })
}

/// Scales the operator up without waiting: one replica suffices, and the other may be scheduled to
/// the powered-off host.
async fn scale_up_elsewhere(stage: &Stage) -> Result<()> {
    let name = standby_e2e::product::operator_deployment(&stage.cluster).await?;
    let target = format!("deployment/{name}");
    let namespace = standby_e2e::product::OPERATOR_NAMESPACE;
    stage
        .cluster
        .api
        .kubectl(&["-n", namespace, "scale", &target, "--replicas=2"])
        .await
        .map(drop)
}
