//! The only node of a cluster is killed. Kubernetes restarts it, and it resumes in a later epoch
//! with all its data (V3). No disruption budget blocks a drain of its host.

use standby_api::reasons::ConditionReason;
use standby_e2e::database::{NODE_CONTAINER, manifest};
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::fixture::start_workload;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_workload::now_us;

use crate::runner::TestEnv;

const WRITES: usize = 200;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let text = manifest("db").replace("instances: 3", "instances: 1\n  durability: Available");
    let db = env.database_with(&text).await?;
    let load = start_workload(&db).await?;
    load.wait_for_acks(WRITES).await?;
    db.wait_for_condition("Safe", ConditionReason::Degraded)
        .await?;
    let before = db.status().await?.epoch;
    let fault_us = now_us();
    faults::kill_container(cluster, &db.primary().await?, NODE_CONTAINER)?;
    load.wait_for_acks(WRITES).await?;
    load.report_gap("only node killed", fault_us)?;
    db.wait_for_status("a later epoch", CLUSTER_READY_TIMEOUT, |now| {
        let later = now.epoch > before;
        later
            .then_some(())
            .ok_or_else(|| format!("{:?}", now.epoch))
    })
    .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let fault_us = now_us();
    let host = faults::host_of(cluster, &db.primary().await?)?.node();
    db.drain(&host, FAILOVER_TIMEOUT).await?;
    cluster.api.kubectl(&["uncordon", &host]).await?;
    load.wait_for_acks(WRITES).await?;
    load.report_gap("only node's host drained", fault_us)?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    load.finish_clean(&env.namespace).await.map(drop)
}
