//! Creates and deletes the pods that archive, verify and restore.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams};
use standby_api::names;
use standby_api::reasons::EventReason;
use standby_operator_core::backup::TaskAction;
use standby_operator_core::model::Event;
use standby_operator_core::resources::backup::{self, Task, TaskObjects};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::StepError;
use super::objects::{apply_or_delete, apply_own, create, delete, delete_own, read};
use super::storage::storage_class;
use crate::context::Context;
use crate::k8s::call::{BACKGROUND, call_api};

/// Executes one action. It is safe to repeat.
pub async fn execute(
    context: &Context,
    cluster: &ValidatedCluster,
    action: &TaskAction,
) -> Result<(), StepError> {
    match action {
        TaskAction::Create(task, objects) => start(context, cluster, *task, objects).await,
        TaskAction::Delete {
            task,
            uid,
            force,
            why,
        } => {
            let name = task.pod_name(&cluster.name);
            info!(pod = name, why, "deleting");
            let params = DeleteParams {
                grace_period_seconds: force.then_some(0),
                ..DeleteParams::default()
            };
            delete::<Pod>(context, cluster, &name, uid, params).await?;
            remove_unused(context, cluster, *task).await
        }
    }
}

async fn start(
    context: &Context,
    cluster: &ValidatedCluster,
    task: Task,
    objects: &TaskObjects,
) -> Result<(), StepError> {
    let name = task.pod_name(&cluster.name);
    if let Some(claim) = objects.store_claim() {
        let found = read::<PersistentVolumeClaim>(context, &cluster.namespace, claim).await?;
        let labels = found.as_ref().map(ResourceExt::labels);
        // Validation rejects the PVCs of this cluster's nodes, but cannot know those of other clusters.
        if labels.is_some_and(|labels| labels.contains_key(names::LABEL_INSTANCE)) {
            let claim = claim.to_owned();
            return Err(StepError::NodeVolume { claim });
        }
    }
    info!(pod = name, "creating");
    if let Some(account) = &objects.account {
        apply_own(context, cluster, account).await?;
    }
    let policy_name = backup::policy_name(&cluster.name);
    let policy = backup::policy(cluster);
    apply_or_delete(context, cluster, &policy_name, policy.as_ref()).await?;
    create(context, cluster, &name, &objects.pod).await
}

/// The warning for a verification whose volume, of this storage class, will outlive it. A class that
/// cannot be read gives none, and is read again for the next verification.
pub async fn retention_warning(context: &Context, class: &str) -> Option<Event> {
    let policy = storage_class(context, class).await.ok()??.reclaim_policy?;
    (policy == "Retain").then(|| {
        let message = format!(
            "StorageClass {class} retains volumes, so every verification leaves a Released \
             PersistentVolume with a copy of the data; delete those, and set \
             spec.backup.verify.storageClassName to a class with reclaimPolicy Delete"
        );
        Event::new(EventReason::VerificationVolumeRetained, message)
    })
}

/// Warns if the backups are on a volume that is deleted with its PVC, and so with the namespace. There
/// is no warning if the reclaim policy cannot be read. The check is repeated at each verification.
pub async fn store_volume_warning(context: &Context, cluster: &ValidatedCluster) -> Option<Event> {
    let store = &cluster.backups.archive.as_ref()?.store;
    let claim = &store.volume.as_ref()?.claim_name;
    let pvc = read::<PersistentVolumeClaim>(context, &cluster.namespace, claim).await;
    let spec = pvc.ok()??.spec?;
    let policy = if let Some(name) = spec.volume_name.filter(|name| !name.is_empty()) {
        let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
        let what = format!("read PersistentVolume {name}");
        let volume = call_api(BACKGROUND, what, volumes.get(&name)).await.ok()?;
        volume.spec?.persistent_volume_reclaim_policy?
    } else {
        let class = storage_class(context, &spec.storage_class_name?).await;
        class.ok().flatten()?.reclaim_policy?
    };
    (policy != "Retain").then(|| {
        let message = format!(
            "deleting PVC {claim} or its namespace also deletes the backups on it; set \
             spec.persistentVolumeReclaimPolicy of its PersistentVolume to Retain"
        );
        Event::new(EventReason::BackupVolumeNotRetained, message)
    })
}

/// Deletes what only a deleted pod needed, so that no account keeps access to the store.
async fn remove_unused(
    context: &Context,
    cluster: &ValidatedCluster,
    task: Task,
) -> Result<(), StepError> {
    let archive = cluster.backups.archive.as_ref();
    let keeps_account = match task {
        Task::Archive => archive
            .and_then(|archive| archive.store.workload_identity.as_ref())
            .is_some_and(|identity| {
                let named = identity.service_account_name.as_ref();
                named.is_none_or(|name| *name == task.account_name(&cluster.name))
            }),
        Task::Verify | Task::Survey | Task::Mirror => true,
        Task::SourceSurvey | Task::Restore => false,
    };
    if !keeps_account {
        let name = task.account_name(&cluster.name);
        match delete_own::<ServiceAccount>(context, cluster, &name).await {
            // A hand-written role needs no such permission unless workload identity is used.
            Err(error) if error.is_forbidden() => {}
            other => other?,
        }
    }
    let may_mirror = task != Task::Mirror && cluster.backups.followed().is_some();
    if archive.is_none() && !may_mirror {
        let name = backup::policy_name(&cluster.name);
        delete_own::<NetworkPolicy>(context, cluster, &name).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
