//! The primary has no standby when its disk dies, first with errors and then by hanging. The
//! troubleshooting page's steps promote the other node, which keeps all that it had received. The
//! salvage script refuses to touch the old primary's volume while the cluster runs.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::Result;
use standby_e2e::faults::{self, FaultGuard, host_of};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::Records;
use standby_e2e::operator::pin_operator_to;

use crate::runner::TestEnv;
use crate::support::troubleshooting::{
    approve_promotion, delete_node, expect_refusal, salvage_command,
};

const SECTION: &str = "The primary's disk is dead, and it has no standby";
const RECORD_BYTES: usize = 1024;
const RECORDS: usize = 20;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let text = manifest("db").replace("instances: 3", "instances: 2\n  durability: Available");
    let db = env.database_with(&text).await?;
    let mut records = Records::new(RECORD_BYTES);

    for hangs in [false, true] {
        let primary = db.primary().await?;
        let other = db.standby().await?;
        pin_operator_to(cluster, host_of(cluster, &other)?.name).await?;
        let stopped = write_without(&db, &other, &mut records).await?;
        let pvc = db.pvc(&primary).await?;
        let target = db.target().await?;
        if hangs {
            let frozen = faults::freeze(cluster, &primary, &pvc).await?;
            let reported = db.wait_for_reason("Available", "DiskHangs");
            records.write_during(&target, reported).await?;
            host_of(cluster, &primary)?.power_off().await?;
            frozen.undo();
            delete_node(env, SECTION, &primary).await?;
        } else {
            faults::fail_disk(cluster, &primary, &pvc).await?;
            let reported = db.wait_for_reason("Ready", "FailoverBlocked");
            records.write_during(&target, reported).await?;
        }
        stopped.undo();
        let name = other.name_any();
        approve_promotion(env, &db, &name).await?;
        let salvage = salvage_command()?.replace("db-1", &primary.name_any());
        expect_refusal(env, &salvage, "is not hibernated").await?;
        records.write(&target, RECORDS).await?;

        // The disk comes back with writes that the promotion abandoned.
        host_of(cluster, &primary)?.power_off().await?;
        faults::heal(cluster).await?;
        db.wait_until_healthy(&primary.name_any()).await?;
        db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        for (name, target) in db.targets_of_pods().await? {
            records.expect_copy(&name, &target).await?;
        }
    }
    Ok(())
}

/// Writes to both nodes, then stops `standby` and writes records that only the primary has.
async fn write_without(
    db: &Database<'_>,
    standby: &Pod,
    records: &mut Records,
) -> Result<FaultGuard> {
    let target = db.target().await?;
    records.write(&target, RECORDS).await?;
    let stopped = faults::stop_container(db.cluster, standby, NODE_CONTAINER)?;
    let lost = records.write(&target, RECORDS).await?;
    records.forget(&lost);
    Ok(stopped)
}
