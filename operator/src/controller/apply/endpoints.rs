//! Writes the `EndpointSlice` objects. The read-write slice is updated as soon as a view is
//! recorded, and the read slices as part of background work.

use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_operator_core::reconciler::{Endpoint, Round, feed_targets, read_targets};
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::service::Access;
use standby_operator_core::spec::validate::ValidatedCluster;

use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, CallPolicy, apply};

/// Writes the read-write slice and returns its new `resourceVersion`. If `version` is given, the write is conditional on it.
pub async fn read_write(
    context: &Context,
    cluster: &ValidatedCluster,
    endpoint: &Endpoint,
    version: Option<String>,
    policy: CallPolicy,
) -> Result<Option<String>, ApiError> {
    let mut slice = endpoint_slice::read_write(cluster, endpoint.family, endpoint.primary.as_ref());
    slice.metadata.resource_version = version;
    let written = match apply(&context.client, &slice, policy).await {
        // Adopting a restored slice may need permissions that the operator lacks, and no failover
        // may depend on that.
        Err(refusal) if refusal.is_forbidden() => {
            slice.metadata.owner_references = None;
            let unowned = apply(&context.client, &slice, policy).await;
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
                .map(|it| endpoint_slice::feed(cluster, family, it)),
        );
    }
    slices
}

/// Writes slices in the background.
pub async fn write_slices(context: &Context, slices: &[EndpointSlice]) -> Result<(), ApiError> {
    for slice in slices {
        apply(&context.client, slice, BACKGROUND).await?;
    }
    Ok(())
}
