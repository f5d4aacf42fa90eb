//! The primary is partitioned from the standby, so its log has an unacknowledged tail when its host
//! fails. The standby takes over, and the old primary truncates the tail when it rejoins.

use standby_e2e::command::poll_until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::fixture::start_workload;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::operator::{OPERATOR_NAMESPACE, operator_deployment, scale_operator};
use standby_workload::now_us;

use crate::runner::TestEnv;

/// A write gap that machine load cannot explain, in microseconds.
const STALL_US: i64 = 1_000_000;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let workload = start_workload(&db).await?;
    // The primary stalls before its host fails, so a client may have every thread waiting for a
    // reply and nothing in flight that TCP could time out.
    workload.tolerate_stopped_server().await?;
    workload.wait_for_acks(200).await?;

    // Stop the operators, so that the standby is not replaced.
    scale_operator(&env.cluster, 0).await?;
    let old = db.primary().await?;
    let standby = db.standby().await?;
    let fault_us = now_us();
    let partition = faults::drop_pod_traffic(&env.cluster, &old, &standby).await?;
    poll_until("writes to stall", FAILOVER_TIMEOUT, async || {
        match now_us() - workload.last_acknowledged_us() {
            silence if silence > STALL_US => Ok(()),
            silence => Err(format!("the last acknowledgment was {silence} us ago")),
        }
    })
    .await?;
    host_of(&env.cluster, &old)?.power_off().await?;
    partition.undo();
    scale_up_without_waiting(env).await?;
    workload.wait_for_acks(200).await?;
    workload.report_gap("partition, host down, no operator", fault_us)?;

    faults::heal(&env.cluster).await?;
    scale_operator(&env.cluster, 2).await?;
    let name = old.metadata.name.clone().unwrap_or_default();
    db.wait_until_healthy(&name).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    // The history check compares every node's events, including the old primary's.
    let verdict = workload.finish_clean(&env.namespace).await?;
    ensure(verdict.in_doubt > 0, || {
        "no write was left in doubt".to_owned()
    })
}

/// Scales the operator up without waiting: one replica suffices, and the other may be scheduled to
/// the powered-off host.
async fn scale_up_without_waiting(env: &TestEnv) -> Result<()> {
    let name = operator_deployment(&env.cluster).await?;
    let target = format!("deployment/{name}");
    let namespace = OPERATOR_NAMESPACE;
    env.cluster
        .api
        .kubectl(&["-n", namespace, "scale", &target, "--replicas=2"])
        .await
        .map(drop)
}
