//! Writes and removes the Service through which other sites reach the feed.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_api::site::feed_service_name;
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::feed;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::StepError;
use super::objects::{apply_own, delete_own};
use crate::context::Context;

/// Applies the Service, or deletes it once the spec has no feed. A cluster that never had one
/// costs no API call.
pub async fn service(context: &Context, cluster: &ValidatedCluster) -> Result<(), StepError> {
    if let Some(service) = feed::service(cluster) {
        return apply_own(context, cluster, &service).await;
    }
    let name = feed_service_name(&cluster.name);
    if !context.caches.has_service(&cluster.namespace, &name) {
        return Ok(());
    }
    for family in [Family::V4, Family::V6] {
        let slice = endpoint_slice::slice_name(&name, family);
        delete_own::<EndpointSlice>(context, cluster, &slice).await?;
    }
    Ok(delete_own::<Service>(context, cluster, &name).await?)
}
