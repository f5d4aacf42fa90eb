//! What the tests of volume sizes and storage classes share.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use serde_json::json;
use standby_e2e::cluster::EXPANDABLE_CLASS;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::Result;
use standby_e2e::limits::POD_REPLACED_TIMEOUT;

/// The manifest of the cluster `db`, on volumes of 1Gi that can be expanded.
pub fn expandable_manifest() -> String {
    format!(
        "{}    storageClassName: {EXPANDABLE_CLASS}\n",
        manifest("db")
    )
}

/// The class and the capacity of every PVC, such as `fast 2Gi`.
pub async fn volumes(db: &Database<'_>) -> Result<Vec<String>> {
    let pvcs = db.cluster.api.objects(&db.namespace);
    let describe = |pvc: PersistentVolumeClaim| {
        let pvc = json!(pvc);
        let text = |path| {
            pvc.pointer(path)
                .and_then(|value| value.as_str())
                .unwrap_or("-")
        };
        let class = text("/spec/storageClassName");
        let size = text("/status/capacity/storage");
        format!("{class} {size}")
    };
    let listed = pvcs.list(&ListParams::default()).await?;
    Ok(listed.into_iter().map(describe).collect())
}

/// Waits until there are three volumes, all of `class` and `size`.
pub async fn wait_for_volumes(db: &Database<'_>, class: &str, size: &str) -> Result<()> {
    let wanted = format!("{class} {size}");
    poll_until(
        &format!("three volumes of {wanted}"),
        POD_REPLACED_TIMEOUT,
        async || {
            let found = volumes(db).await.map_err(|error| error.to_string())?;
            (found == [wanted.as_str(); 3])
                .then_some(())
                .ok_or(format!("{found:?}"))
        },
    )
    .await
}

/// Waits until `StorageWarning` has `reason`, and a message that contains `cause`.
pub async fn wait_for_warning(db: &Database<'_>, reason: &str, cause: &str) -> Result<()> {
    let message = db.wait_for_status(reason, POD_REPLACED_TIMEOUT, |status| {
        let mut conditions = status.conditions.iter();
        let warning = conditions
            .find(|condition| condition.reason == reason && condition.message.contains(cause));
        warning
            .map(|warning| warning.message.clone())
            .ok_or(format!("{:?}", status.conditions))
    });
    eprintln!("       {reason}: {}", message.await?);
    Ok(())
}
