//! The API server is down for 30 seconds. Writes continue, and no failover happens.

use standby_e2e::audit::Audit;
use standby_e2e::cluster::control_plane::Program;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::product::Product;
use standby_e2e::workload::{Load, now_us};

use crate::Stage;

const AWAY_US: i64 = 30_000_000;
/// The outage must not affect writes.
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(stage: &Stage) -> Result<()> {
    let product = Product::create(&stage.cluster, &stage.namespace, "db").await?;
    let before = product.status().await?;
    let workload = Audit::start(&product).await?;
    workload.more(200).await?;

    let at_us = now_us();
    Program::ApiServer.kill(stage.cluster.layout).await?;
    while now_us() - at_us < AWAY_US {
        workload.more(100).await?;
    }
    stage.cluster.start_program(Program::ApiServer).await?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;
    workload.more(200).await?;

    let gap = workload.tell_gap("API server down", at_us)?;
    ensure(gap < GAP_MAX_MS, || {
        format!("writes paused for {gap} ms while the API server was down")
    })?;
    let after = product.status().await?;
    ensure(
        (after.epoch, &after.primary) == (before.epoch, &before.primary),
        || {
            format!(
                "the primary was {:?} in epoch {:?} and is {:?} in epoch {:?}",
                before.primary, before.epoch, after.primary, after.epoch
            )
        },
    )?;
    workload.finish_clean(&stage.namespace).await.map(drop)
}
