//! The conditions `ServiceRefused` and `RelayReady`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use standby_api::names;
use standby_api::reasons::{ConditionReason, RelayReason};

use super::condition_builder::build_condition;
use super::inputs::Inputs;
use super::relay;
use crate::tracker::Route;

/// Those of the two conditions that apply.
pub(super) fn conditions(inputs: Inputs<'_>) -> impl Iterator<Item = Condition> {
    let refused = |kind, status, routes: [Route; 2]| {
        let refusals = &inputs.tracker.refusals;
        let refusal = routes
            .into_iter()
            .find_map(|route| refusals.of_route(route))?;
        let reason = ConditionReason::ObjectRefused.as_str();
        let message = &refusal.message;
        Some(build_condition(inputs, kind, status, reason, message))
    };
    let kind = names::CONDITION_SERVICE_REFUSED;
    let services = refused(kind, "True", [Route::Forwarding, Route::NodeNames]);

    let cluster = &inputs.observation.cluster;
    let kind = names::CONDITION_RELAY_READY;
    let relay = cluster.relay.as_ref().map(|facts| {
        // The relay finds the nodes through their names.
        refused(kind, "False", [Route::Relay, Route::NodeNames]).unwrap_or_else(|| {
            let (reason, message) = relay::state(inputs, facts);
            let is_ready = matches!(
                reason,
                RelayReason::Running | RelayReason::Updating | RelayReason::Sidecar
            );
            let status = if is_ready { "True" } else { "False" };
            build_condition(inputs, kind, status, reason.as_str(), &message)
        })
    });
    services.into_iter().chain(relay)
}
