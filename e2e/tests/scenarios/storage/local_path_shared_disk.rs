//! The README's cluster on local-path-provisioner outgrows `storage.size`, and survives a disk that
//! another workload fills. It moves to another class only once `storage.size` holds the data.

use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::{Database, KEEP_SLOW_NODES};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::Records;
use standby_e2e::{faults, manual};

use crate::runner::TestEnv;
use crate::support::local_path::{self, CLASS};
use crate::support::volumes::{wait_for_volumes, wait_for_warning};

const RECORD_BYTES: usize = 900_000;
/// Twice etcd's quota on a real volume of 1Gi, and more than the operator moves onto one with ZEO.
const RECORDS: usize = 520;

pub async fn run(env: &TestEnv) -> Result<()> {
    local_path::installed(env, async {
        let db = env
            .database_with(&(local_path::readme_cluster()? + KEEP_SLOW_NODES))
            .await?;
        db.wait_for_relays().await?;
        wait_for_volumes(&db, CLASS, "1Gi").await?;
        let mut records = Records::new(RECORD_BYTES);
        let target = db.target().await?;
        // Only this write waits for the Service. No later one may be refused.
        records.write(&target, 1).await?;
        for _ in 1..RECORDS {
            records.try_write(&target).await?;
        }
        records.record_bytes = 1_000;
        fill_shared_disk(&db, &mut records).await?;
        records
            .write_during(&target, change_class(env, &db))
            .await?;
        records.write(&target, 1).await?;
        for (name, node) in db.targets_of_pods().await? {
            records.expect_copy(&name, &node).await?;
        }
        Ok(())
    })
    .await
}

async fn fill_shared_disk(db: &Database<'_>, records: &mut Records) -> Result<()> {
    let target = db.target().await?;
    let primary = db.primary().await?;
    let host = faults::host_of(db.cluster, &primary)?;
    let filler = faults::fill_file_system(host, &local_path::disk(host))?;
    db.wait_for_condition("Available", ConditionReason::DiskFull)
        .await?;
    ensure(records.try_write(&target).await.is_err(), || {
        "a full disk took a write".to_owned()
    })?;
    filler.undo();
    records.write(&target, 1).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    ensure(db.primary().await?.uid() == primary.uid(), || {
        "the primary moved".to_owned()
    })
}

async fn change_class(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let api = &env.cluster.api;
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "fast"},
        "provisioner": "local.standby.dev", "volumeBindingMode": "WaitForFirstConsumer",
    });
    api.apply_text(&class.to_string()).await?;
    let examples = manual::examples("operations.md", "Volumes")?.into_iter();
    let change: String = examples
        .filter(|example| example.contains("storageClassName"))
        .collect();
    api.shell(&env.namespace, &change).await?;
    wait_for_warning(db, "VolumeReplacementBlocked", "raise storage.size").await?;
    wait_for_volumes(db, CLASS, "1Gi").await?;

    db.patch_spec(&json!({"storage": {"size": "2Gi"}})).await?;
    wait_for_volumes(db, "fast", "2Gi").await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    local_path::wait_for_no_volumes(env).await?;
    for name in HOSTS {
        let left = local_path::directories(env, env.cluster.host(name)).await?;
        ensure(left.is_empty(), || {
            format!("host {name} still has {left:?}")
        })?;
    }
    Ok(())
}
