//! Writes Services and their `EndpointSlice`s.
//!
//! A slice joins its Service by name alone, so one of ours would send another application's clients to
//! this cluster. Hence no slice is created for a foreign Service, and existing ones are deleted when a
//! foreign Service is found. Updating a cached slice then needs no check, which keeps a failover at one call.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use standby_operator_core::resources::endpoint_slice::{self, Family, LABEL_SERVICE_NAME};
use standby_operator_core::resources::meta;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::objects::{OnConflict, apply, apply_over, apply_own, delete_own, read_metadata};
use super::{StepError, inherit};
use crate::context::Context;
use crate::k8s::call::{ApiError, CallPolicy};

/// Applies a Service, unless one with its name belongs to another owner.
pub async fn apply_service(
    context: &Context,
    cluster: &ValidatedCluster,
    service: &Service,
) -> Result<(), StepError> {
    let applied = apply_own(context, cluster, service).await;
    if let Err(StepError::Foreign(_)) = applied {
        delete_slices(context, cluster, &service.name_any()).await?;
    }
    applied
}

/// Deletes the cluster's slices of the Service `name`.
pub(super) async fn delete_slices(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<(), ApiError> {
    for family in Family::ALL {
        let slice = endpoint_slice::slice_name(name, family);
        delete_own::<EndpointSlice>(context, cluster, &slice).await?;
    }
    Ok(())
}

/// Applies a slice and returns it as stored, unless it or its Service belongs to another owner.
pub(super) async fn apply_slice(
    context: &Context,
    cluster: &ValidatedCluster,
    slice: &EndpointSlice,
    policy: CallPolicy,
) -> Result<EndpointSlice, StepError> {
    let name = slice.name_any();
    if context.caches.has_slice(&cluster.namespace, &name) {
        let update =
            |slice| async move { Ok(apply(context, &slice, OnConflict::Overwrite, policy).await?) };
        return inherit::write(cluster, slice, update).await;
    }
    if let Some(service) = slice.labels().get(LABEL_SERVICE_NAME)
        && !context.caches.has_service(&cluster.namespace, service)
        && let Some(found) = read_metadata::<Service>(context, cluster, service, policy).await?
        && !meta::is_own(cluster, &found)
    {
        return Err(StepError::ForeignService(service.clone()));
    }
    let found = read_metadata::<EndpointSlice>(context, cluster, &name, policy).await?;
    let write = |slice| apply_over(context, cluster, slice, found.as_ref(), policy);
    inherit::write(cluster, slice, write).await
}
