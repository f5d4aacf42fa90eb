//! Writes the `EndpointSlice` objects. The read-write slice is updated as soon as a view is
//! recorded, and the read slices as part of background work.

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt as _;
use standby_operator_core::reconciler::{Endpoint, Round, feed_targets, read_targets};
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::service::Access;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::StepError;
use super::objects::read_metadata;
use super::services::apply_slice;
use crate::context::Context;
use crate::k8s::call::CallPolicy;

/// Writes the read-write slice and returns its new `resourceVersion`. If `version` is given, the write is conditional on it.
pub async fn read_write(
    context: &Context,
    cluster: &ValidatedCluster,
    endpoint: &Endpoint,
    version: Option<String>,
    policy: CallPolicy,
) -> Result<Option<String>, StepError> {
    let mut slice = endpoint_slice::read_write(cluster, endpoint.family, endpoint.primary.as_ref());
    slice.metadata.resource_version = version;
    let written = match apply_slice(context, cluster, &slice, policy).await {
        // Adopting a restored slice may need permissions that the operator lacks, and no failover
        // may depend on that.
        Err(refusal) if refusal.is_forbidden() => {
            slice.metadata.owner_references = None;
            let unowned = apply_slice(context, cluster, &slice, policy).await;
            unowned.map_err(|error| if error.is_forbidden() { refusal } else { error })?
        }
        written => written?,
    };
    Ok(written.metadata.resource_version)
}

/// The slices of the read Services and of the feed's, in each of `families`.
#[must_use]
pub fn read_slices(
    cluster: &ValidatedCluster,
    round: &Round,
    families: &[Family],
) -> Vec<EndpointSlice> {
    let targets = read_targets(round);
    let feed = cluster.sites.feed.as_ref();
    let sources = feed.map(|_| feed_targets(&round.observation));
    let mut slices = Vec::new();
    for &family in families {
        for access in [Access::ReadOnly, Access::Read] {
            slices.push(endpoint_slice::read(cluster, access, family, &targets));
        }
        slices.extend(
            sources
                .iter()
                .map(|targets| endpoint_slice::feed(cluster, family, targets)),
        );
    }
    slices
}

/// Writes slices in order. If one is refused because its name or its Service belongs to
/// another owner, the others are still written, and the first such error is returned.
pub async fn write_slices(
    context: &Context,
    cluster: &ValidatedCluster,
    slices: &[EndpointSlice],
    policy: CallPolicy,
) -> Result<(), StepError> {
    let mut outcome = Ok(());
    for slice in slices {
        match write_slice(context, cluster, slice.clone(), policy).await {
            Ok(_) => {}
            Err(error @ StepError::Api(_)) => return Err(error),
            Err(taken) => outcome = outcome.and(Err(taken)),
        }
    }
    outcome
}

/// A hedged write is conditional, so that an abandoned attempt cannot undo a later write.
async fn write_slice(
    context: &Context,
    cluster: &ValidatedCluster,
    mut slice: EndpointSlice,
    policy: CallPolicy,
) -> Result<EndpointSlice, StepError> {
    if policy.is_hedged() {
        let name = slice.name_any();
        slice.metadata.resource_version =
            context.caches.version_of_slice(&cluster.namespace, &name);
        match Box::pin(apply_slice(context, cluster, &slice, policy)).await {
            // The cache is behind, perhaps because its watch leads to a dead API server.
            Err(StepError::Api(error)) if error.is_conflict() => {}
            result => return result,
        }
        let stored = read_metadata::<EndpointSlice>(context, cluster, &name, policy).await?;
        slice.metadata.resource_version = stored.and_then(|stored| stored.resource_version);
    }
    apply_slice(context, cluster, &slice, policy).await
}
