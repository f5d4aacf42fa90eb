//! Writes the `EndpointSlice` objects. The read-write slice is updated as soon as a view is
//! recorded, and the read slices as part of background work.

use std::hash::{DefaultHasher, Hasher};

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

/// Stands in for a written slice, which would take a few kilobytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest(u64);

/// The digest of each slice.
#[must_use]
pub fn digests(slices: &[EndpointSlice]) -> Vec<Digest> {
    let digest = |slice| {
        let mut hasher = DefaultHasher::new();
        let json = serde_json::to_vec(slice).expect("a slice serializes");
        hasher.write(&json);
        Digest(hasher.finish())
    };
    slices.iter().map(digest).collect()
}

/// The slices of the read Services.
pub struct Slices {
    /// The digests of the desired slices.
    pub all: Vec<Digest>,
    /// The slices that differ from what was last written.
    pub changed: Vec<EndpointSlice>,
}

impl Slices {
    /// Selects the slices that differ from `written`, or all of them if `written` is `None`.
    #[must_use]
    pub fn to_write(desired: Vec<EndpointSlice>, written: Option<&[Digest]>) -> Self {
        let (all, written) = (digests(&desired), written.unwrap_or_default());
        let differing = (desired.into_iter().zip(&all)).filter(|(_, it)| !written.contains(it));
        Self {
            changed: differing.map(|(slice, _)| slice).collect(),
            all,
        }
    }
}

/// Writes slices in the background.
pub async fn write_slices(context: &Context, slices: &[EndpointSlice]) -> Result<(), ApiError> {
    for slice in slices {
        apply(&context.client, slice, BACKGROUND).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
