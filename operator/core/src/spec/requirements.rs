//! The requests and limits of a container.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::quantity::thousandths;

pub(crate) fn requirements(resources: standby_api::Resources) -> ResourceRequirements {
    let non_empty = |map: BTreeMap<String, Quantity>| (!map.is_empty()).then_some(map);
    ResourceRequirements {
        requests: non_empty(resources.requests),
        limits: non_empty(resources.limits),
        ..ResourceRequirements::default()
    }
}

/// The name, request and limit of each resource for which the API server would refuse the pod.
pub(super) fn requests_above_limits(
    resources: &ResourceRequirements,
) -> impl Iterator<Item = (&str, &str, &str)> {
    let requests = resources.requests.iter().flatten();
    requests.filter_map(|(name, request)| {
        let limit = resources.limits.as_ref()?.get(name)?;
        let is_above = thousandths(request)? > thousandths(limit)?;
        is_above.then_some((name.as_str(), request.0.as_str(), limit.0.as_str()))
    })
}
