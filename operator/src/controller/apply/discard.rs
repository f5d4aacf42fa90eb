//! Deletes the view and the volumes that a new cluster does not start from. Both first read the view, because
//! the cluster may have started since the plan was made.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::{DeleteParams, Preconditions};
use standby_api::StandbyView;
use standby_core::View;
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::warn;

use super::objects::{delete, read};
use super::{StepError, finalizers};
use crate::context::Context;
use crate::key::Key;

/// Deletes a PVC, unless a view is recorded.
pub(super) async fn pvc(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    uid: &str,
) -> Result<(), StepError> {
    if read::<StandbyView>(context, &cluster.namespace, &cluster.name)
        .await?
        .is_some()
    {
        warn!(node, "not deleting the PVC: a view is recorded");
        return Ok(());
    }
    let params = DeleteParams::default();
    Ok(delete::<PersistentVolumeClaim>(context, cluster, node, uid, params).await?)
}

/// Deletes the view, unless it differs from `planned`.
pub(super) async fn view(
    context: &Context,
    cluster: &ValidatedCluster,
    planned: &View,
) -> Result<(), StepError> {
    let found = read::<StandbyView>(context, &cluster.namespace, &cluster.name).await?;
    let is_planned =
        |found: &StandbyView| View::try_from(&found.spec).is_ok_and(|view| view == *planned);
    let Some(found) = found.filter(is_planned) else {
        return Ok(());
    };
    let params = DeleteParams::default().preconditions(Preconditions {
        resource_version: found.resource_version(),
        uid: None,
    });
    let uid = found.uid().unwrap_or_default();
    delete::<StandbyView>(context, cluster, &cluster.name, &uid, params).await?;
    // A conflict is not reported, so the finalizer goes only from a view that is really being deleted.
    let found = read::<StandbyView>(context, &cluster.namespace, &cluster.name).await?;
    if found.is_some_and(|found| found.metadata.deletion_timestamp.is_some()) {
        finalizers::release_view(context, &Key::of(cluster)).await?;
    }
    Ok(())
}
