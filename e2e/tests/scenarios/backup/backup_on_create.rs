//! One manifest with backups on a PVC keeps its data through three deletions. With `onCreate: Empty`,
//! the cluster starts empty and warns of the earlier archive.

use standby_api::backup::{CONDITION_EARLIER_ARCHIVE, CONDITION_RESTORED};
use standby_api::reasons::BackupReason;
use standby_e2e::error::{Result, ensure};
use standby_e2e::load::records::Records;

use crate::runner::TestEnv;
use crate::support::backups;

const SAMPLE: &str = include_str!("../../../../docs/samples/backup-volume.yaml");
/// The local volumes are bound to a host, and the restore pod mounts this one and the first node's.
const PVC: &str = "kubectl create -f - <<'END'
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
END";
/// An idle archive is extended every six intervals.
const FAST: &str = "    archiveInterval: 1s\n    verify: {enabled: false}\n";

pub async fn run(env: &TestEnv) -> Result<()> {
    let shell = async |command| env.cluster.api.shell(&env.namespace, command).await;
    shell(PVC).await?;
    let single = "instances: 1\n  durability: Available";
    let text = SAMPLE
        .replace("deletionProtection: true", single)
        .replace("  storage:\n", "  storage:\n    deletionPolicy: Delete\n")
        .replace("    onCreate: RestoreIfPresent\n", "")
        + FAST;
    let mut db = env.database_with(&text).await?;
    let message = backups::wait_for(&db, CONDITION_RESTORED, BackupReason::NoArchive).await?;
    let location = format!("file:///standby/{}/db on PVC backups", env.namespace);
    ensure(message.ends_with(&location), || message.clone())?;

    let mut records = Records::new(100);
    for _ in 0..3 {
        records.write(&db.target().await?, 10).await?;
        let source = backups::wait_until_restorable(&db).await?.cluster_id;
        // As in GitOps, the manifest is applied while the old pods and PVCs still terminate.
        shell("kubectl delete sbc db").await?;
        db = env.database_with(&text).await?;
        records.expect_copy("db-rw", &db.target().await?).await?;
        let restored_from = db.status().await?.restored_from;
        ensure(restored_from.as_ref() == Some(&source), || {
            format!("restored from {restored_from:?} instead of {source}")
        })?;
    }

    let last = backups::wait_until_restorable(&db).await?.cluster_id;
    let conditions = db.status().await?.conditions;
    let warns = conditions
        .iter()
        .any(|condition| condition.type_ == CONDITION_EARLIER_ARCHIVE);
    ensure(!warns, || format!("{conditions:?}"))?;
    shell("kubectl delete sbc db").await?;
    let db = env.database_with(&(text + "    onCreate: Empty\n")).await?;
    let reason = BackupReason::ArchiveIgnored;
    let message = backups::wait_for(&db, CONDITION_EARLIER_ARCHIVE, reason).await?;
    ensure(message.contains(&format!("--cluster-id {last}")), || {
        message.clone()
    })?;
    shell("kubectl get events --field-selector reason=BackupVolumeNotRetained | grep backups")
        .await
        .map(drop)
}
