//! Writes and removes the Service, endpoints, disruption budget and policy of a replica group.

use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use standby_api::names;
use standby_operator_core::resources::group::GroupObjects;
use standby_operator_core::resources::service::{self, Access};
use standby_operator_core::resources::{meta, secret};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::StepError;
use super::objects::{apply_or_delete, delete_own};
use super::services::{apply_service, apply_slice, delete_slices};
use crate::context::Context;
use crate::k8s::call::BACKGROUND;

/// Writes the objects that differ from `written`, or all of them if that is `None`. No slice is
/// written if the Service has another owner, whose clients would be routed to the group.
pub async fn write(
    context: &Context,
    group: &ValidatedCluster,
    wanted: &GroupObjects,
    written: Option<&GroupObjects>,
) -> Result<(), StepError> {
    let name = group.prefix();
    // The pods are created even if the Service is refused, so their policy comes first.
    let mut policy = Ok(());
    if written.is_none_or(|written| written.policy != wanted.policy) {
        policy = apply_or_delete(context, group, &name, wanted.policy.as_ref()).await;
    }
    if written.is_none_or(|written| written.service != wanted.service) {
        apply_service(context, group, &wanted.service).await?;
    }
    for slice in &wanted.slices {
        if written.is_none_or(|written| !written.slices.contains(slice)) {
            apply_slice(context, group, slice, BACKGROUND).await?;
        }
    }
    if written.is_none_or(|written| written.budget != wanted.budget) {
        apply_or_delete(context, group, &name, wanted.budget.as_ref()).await?;
    }
    policy
}

/// Deletes the objects of a group that has no pods any more. The Service goes last, because it is
/// how a removed group is found.
pub async fn remove(
    context: &Context,
    cluster: &ValidatedCluster,
    prefix: &str,
) -> Result<(), StepError> {
    info!(prefix, "deleting the objects of a removed group");
    delete_own::<PodDisruptionBudget>(context, cluster, prefix).await?;
    delete_own::<NetworkPolicy>(context, cluster, prefix).await?;
    let service = service::name(prefix, Access::ReadOnly);
    delete_slices(context, cluster, &service).await?;
    for serial in 1..=names::INSTANCES_MAX.unsigned_abs() {
        let name = secret::node_name(&meta::pod_name(prefix, serial));
        delete_own::<Secret>(context, cluster, &name).await?;
    }
    Ok(delete_own::<Service>(context, cluster, &service).await?)
}

#[cfg(test)]
mod tests;
