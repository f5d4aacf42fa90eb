//! Writes the `EndpointSlice` objects. The read-write slice is updated as soon as a view is
//! recorded, and the read slices as part of background work.

use std::net::IpAddr;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_operator_core::observe::{Observation, role_in};
use standby_operator_core::readers;
use standby_operator_core::resources::endpoint_slice::{self, Family, Target};
use standby_operator_core::resources::service::Access;
use standby_operator_core::spec::validate::ValidatedCluster;

use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, CallPolicy, apply};

/// Whom the read-write Service leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The primary; none: nobody.
    pub primary: Option<Target>,
    /// The family of addresses the slice is of.
    pub family: Family,
}

/// The target for a pod's address; none when it has no address, or none that can be read.
#[must_use]
pub fn target(observation: &Observation, name: &str) -> Option<Target> {
    let facts = observation.node(name)?;
    let pod = facts.pod.as_ref()?;
    let address: IpAddr = pod.ip.as_ref()?.parse().ok()?;
    Some(Target {
        pod: name.to_owned(),
        address,
        host: pod.host.clone(),
        zone: pod.zone.clone(),
        role: role_in(observation.view(), name),
        readable: readers::may_read(observation, name),
    })
}

/// The family of the cluster's addresses.
#[must_use]
pub fn family(observation: &Observation) -> Family {
    observation
        .nodes
        .keys()
        .find_map(|name| target(observation, name))
        .map(|target| endpoint_slice::family(target.address))
        .unwrap_or_default()
}

/// Writes the read-write slice and returns its new `resourceVersion`. If `version` is given, the
/// write is conditional on it, so that a delayed write from this or a former leader cannot restore
/// an old address.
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

/// The slices of the read Services.
#[must_use]
pub fn read_slices(cluster: &ValidatedCluster, observation: &Observation) -> Vec<EndpointSlice> {
    let targets: Vec<Target> = observation
        .nodes
        .keys()
        .filter_map(|name| target(observation, name))
        .collect();
    let family = family(observation);
    [Access::ReadOnly, Access::Read]
        .into_iter()
        .map(|access| endpoint_slice::read(cluster, access, family, &targets))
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
mod tests {
    use super::*;

    #[test]
    fn only_changed_slices_are_written() {
        let slice = |kind: &str| EndpointSlice {
            address_type: kind.to_owned(),
            ..EndpointSlice::default()
        };
        let all = vec![slice("IPv4"), slice("IPv6")];
        let some = Slices::to_write(all.clone(), Some(&all[..1]));
        assert_eq!(some.changed, all[1..]);
        assert_eq!(Slices::to_write(all.clone(), None).changed, all);
    }
}
