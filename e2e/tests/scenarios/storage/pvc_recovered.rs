//! The only node's PVC is deleted, and then its pod terminates. The status refers to the
//! troubleshooting guide, whose commands, run verbatim, recover the node with all its data.

use standby_e2e::database::manifest;
use standby_e2e::error::Result;
use standby_e2e::fixture::start_workload;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::manual::example;
use standby_workload::now_us;

use crate::runner::TestEnv;
use crate::support::troubleshooting::PAGE;

const WRITES: usize = 200;
const SECTION: &str = "A deleted PVC is still needed";
const DELETE_PVC_AND_POD: &str = r#"
kubectl delete pvc db-1 --wait=false
kubectl patch pod db-1 -p '{"spec":{"activeDeadlineSeconds":1}}'
kubectl wait --for=jsonpath='{.status.phase}'=Failed pod/db-1 --timeout=60s
"#;
const RESTORE_RECLAIM_POLICY: &str =
    r#"kubectl patch pv "$volume" -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}'"#;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    let text = manifest("db").replace("instances: 3", "instances: 1\n  durability: Available");
    let db = env.database_with(&text).await?;
    let load = start_workload(&db).await?;
    load.wait_for_acks(WRITES).await?;
    let fault_us = now_us();
    api.shell(namespace, DELETE_PVC_AND_POD).await?;
    db.wait_for_status(
        "the status to refer to the guide",
        CLUSTER_READY_TIMEOUT,
        |now| {
            let referring = now.options.iter().find(|one| one.cost.contains(SECTION));
            referring
                .map(drop)
                .ok_or_else(|| format!("{:?}", now.options))
        },
    )
    .await?;
    let commands = example(PAGE, SECTION)?;
    api.shell(
        namespace,
        &format!("{} && {RESTORE_RECLAIM_POLICY}", commands.trim()),
    )
    .await?;
    load.wait_for_acks(WRITES).await?;
    load.report_gap("PVC recovered", fault_us)?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    load.finish_clean(namespace).await.map(drop)
}
