//! Writes the `EndpointSlice` objects. The read-write slice is updated as soon as a view is
//! recorded, and the read slices as part of background work.

use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_operator_core::reconciler::{
    Endpoint, Round, address_family, feed_targets, read_targets,
};
use standby_operator_core::resources::endpoint_slice;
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
    let written = apply(&context.client, &slice, policy).await?;
    Ok(written.metadata.resource_version)
}

/// The slices of the read Services and of the feed's.
#[must_use]
pub fn read_slices(cluster: &ValidatedCluster, round: &Round) -> Vec<EndpointSlice> {
    let (targets, family) = (read_targets(round), address_family(&round.observation));
    let feed = cluster.sites.feed.as_ref();
    let feed =
        feed.map(|_| endpoint_slice::feed(cluster, family, &feed_targets(&round.observation)));
    [Access::ReadOnly, Access::Read]
        .into_iter()
        .map(|access| endpoint_slice::read(cluster, access, family, &targets))
        .chain(feed)
        .collect()
}

/// The slices of the read Services.
pub struct Slices {
    /// The desired slices.
    pub all: Vec<EndpointSlice>,
    /// The slices that differ from what was last written.
    pub changed: Vec<EndpointSlice>,
}

impl Slices {
    /// Selects the slices that differ from `written`, or all of them if `written` is `None`.
    #[must_use]
    pub fn to_write(all: Vec<EndpointSlice>, written: Option<&[EndpointSlice]>) -> Self {
        let written = written.unwrap_or_default();
        let differing = all.iter().filter(|slice| !written.contains(slice));
        Self {
            changed: differing.cloned().collect(),
            all,
        }
    }
}

/// Writes the slices of the read Services.
pub async fn read(context: &Context, slices: &[EndpointSlice]) -> Result<(), ApiError> {
    for slice in slices {
        apply(&context.client, slice, BACKGROUND).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
