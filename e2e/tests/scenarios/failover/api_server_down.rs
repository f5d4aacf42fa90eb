//! The API server is down for 30 seconds. Writes continue, and no failover happens.

use standby_e2e::cluster::control_plane::Program;
use standby_e2e::error::{Result, ensure};
use standby_e2e::fixture::start_workload;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_workload::now_us;

use crate::runner::TestEnv;

const OUTAGE_US: i64 = 30_000_000;
/// The outage must not affect writes.
const GAP_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let before = db.status().await?;
    let workload = start_workload(&db).await?;
    workload.wait_for_acks(200).await?;

    let at_us = now_us();
    Program::ApiServer.kill(env.cluster.layout).await?;
    while now_us() - at_us < OUTAGE_US {
        workload.wait_for_acks(100).await?;
    }
    env.cluster.start_program(Program::ApiServer).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    workload.wait_for_acks(200).await?;

    let gap = workload.report_gap("API server down", at_us)?;
    ensure(gap < GAP_MAX_MS, || {
        format!("writes paused for {gap} ms while the API server was down")
    })?;
    let after = db.status().await?;
    ensure(
        (after.epoch, &after.primary) == (before.epoch, &before.primary),
        || {
            format!(
                "the primary was {:?} in epoch {:?} and is {:?} in epoch {:?}",
                before.primary, before.epoch, after.primary, after.epoch
            )
        },
    )?;
    workload.finish_clean(&env.namespace).await?;

    // The kubelets' watches back off after the outage, which would use up the next test's timeouts.
    // A pod disappears only once its kubelet watches again.
    let delete = "kubectl delete sbc db --wait=false
        kubectl delete pods --all --timeout=4m";
    env.cluster
        .api
        .shell(&env.namespace, delete)
        .await
        .map(drop)
}
