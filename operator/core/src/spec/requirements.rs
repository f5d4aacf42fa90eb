//! The requests and limits of a container.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use standby_api::Resources;

use super::quantity::thousandths;

pub(crate) fn requirements(resources: Resources) -> ResourceRequirements {
    let non_empty = |map: BTreeMap<String, Quantity>| (!map.is_empty()).then_some(map);
    ResourceRequirements {
        requests: non_empty(resources.requests),
        limits: non_empty(resources.limits),
        ..ResourceRequirements::default()
    }
}

/// The resources of a node with the amounts that `given` does not name. Kubernetes itself takes a missing
/// request from the limit. Only `{}` asks for no memory limit.
pub(super) fn completed(mut given: Resources) -> Resources {
    if given == Resources::default() {
        return given;
    }
    let default = Resources::of_node();
    let Resources { requests, limits } = &mut given;
    for (name, default_request) in default.requests {
        let default_limit = default.limits.get(&name);
        if !limits.contains_key(&name) {
            requests
                .entry(name.clone())
                .or_insert(default_request.clone());
            limits.extend(default_limit.map(|limit| (name.clone(), limit.clone())));
        }
        // The API server stores the default, so a patch of one amount leaves the other in the spec.
        if let (Some(request), Some(limit)) = (requests.get_mut(&name), limits.get_mut(&name))
            && thousandths(request) > thousandths(limit)
        {
            if *request == default_request {
                request.clone_from(limit);
            } else if Some(&*limit) == default_limit {
                limit.clone_from(request);
            }
        }
    }
    given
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
