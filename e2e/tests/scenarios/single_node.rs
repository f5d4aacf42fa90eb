//! The only node of a cluster is killed. Kubernetes restarts it, and it resumes in a later epoch
//! with all its data (V3). No disruption budget blocks a drain of its host.

use standby_e2e::audit::Audit;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::product::{NODE_CONTAINER, Product, sample};
use standby_e2e::workload::{Load, now_us};

use crate::Stage;

const WRITES: usize = 200;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let text = sample("db").replace("instances: 3", "instances: 1\n  durability: Available");
    let product = Product::apply(cluster, &stage.namespace, &text).await?;
    let load = Audit::start(&product).await?;
    load.more(WRITES).await?;
    product.says("Safe", "Degraded").await?;
    let (before, struck_us) = (product.status().await?.epoch, now_us());
    faults::kill_container(cluster, &product.primary().await?, NODE_CONTAINER)?;
    load.more(WRITES).await?;
    load.tell_gap("only node killed", struck_us)?;
    product
        .until("a later epoch", CLUSTER_READY_TIMEOUT, |now| {
            let later = now.epoch > before;
            later
                .then_some(())
                .ok_or_else(|| format!("{:?}", now.epoch))
        })
        .await?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;

    let struck_us = now_us();
    let host = faults::host_of(cluster, &product.primary().await?)?.node();
    product.drain(&host, FAILOVER_TIMEOUT).await?;
    cluster.api.kubectl(&["uncordon", &host]).await?;
    load.more(WRITES).await?;
    load.tell_gap("only node's host drained", struck_us)?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;
    load.finish_clean(&stage.namespace).await.map(drop)
}
