//! Writes and removes the Service through which other sites reach the feed.

use k8s_openapi::api::core::v1::Service;
use standby_api::site::feed_service_name;
use standby_operator_core::resources::feed;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::StepError;
use super::objects::delete_own;
use super::services::{apply_service, delete_slices};
use crate::context::Context;

/// Applies the Service, or deletes it once the spec has no feed. A cluster that never had one
/// costs no API call.
pub async fn service(context: &Context, cluster: &ValidatedCluster) -> Result<(), StepError> {
    if let Some(service) = feed::service(cluster) {
        return apply_service(context, cluster, &service).await;
    }
    let name = feed_service_name(&cluster.name);
    if !context.caches.has_service(&cluster.namespace, &name) {
        return Ok(());
    }
    delete_slices(context, cluster, &name).await?;
    Ok(delete_own::<Service>(context, cluster, &name).await?)
}
