//! The conditions `ServiceRefused` and `RelayReady`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use standby_api::v1alpha1::reasons::{ConditionReason, RelayReason};
use standby_api::{addresses, names};

use super::condition_builder::build_condition;
use super::inputs::Inputs;
use crate::model::{Observation, RelayFacts};
use crate::resources::limits::PORT_PROBE;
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
    let relay = cluster.relay.map(|facts| {
        // The relay finds the nodes through their names.
        refused(kind, "False", [Route::Relay, Route::NodeNames]).unwrap_or_else(|| {
            let (reason, message) = relay_state(inputs.observation, facts);
            let is_ready = matches!(reason, RelayReason::Running | RelayReason::Updating);
            let status = if is_ready { "True" } else { "False" };
            build_condition(inputs, kind, status, reason.as_str(), &message)
        })
    });
    services.into_iter().chain(relay)
}

fn relay_state(observation: &Observation, facts: RelayFacts) -> (RelayReason, String) {
    let cluster = &observation.cluster;
    if cluster.hibernated {
        let message = "no relay runs while the cluster is hibernated";
        return (RelayReason::Hibernated, message.to_owned());
    }
    let name = addresses::relay_name(&cluster.name);
    let Some(hosts) = facts.hosts else {
        let message = format!("waiting for DaemonSet {name}");
        return (RelayReason::Starting, message);
    };
    let summary = format!(
        "{} of {} hosts have a ready relay",
        hosts.ready, hosts.desired
    );
    if hosts.desired == 0 {
        let message = "spec.relay.podTemplate selects no host";
        (RelayReason::NoHosts, message.to_owned())
    } else if hosts.ready < hosts.desired && hosts.isolated > 0 {
        let message = format!(
            "the relays on {} of {} hosts reach no node{}",
            hosts.isolated,
            hosts.desired,
            isolation_advice(observation)
        );
        (RelayReason::NodesUnreachable, message)
    } else if hosts.ready < hosts.desired {
        let message = format!(
            "{summary}, and clients on the others cannot connect to {name}; see the pods and Events \
             of DaemonSet {name}"
        );
        (RelayReason::HostsNotReady, message)
    } else if hosts.updated < hosts.desired {
        let message = format!("{summary}, {} of them up to date", hosts.updated);
        (RelayReason::Updating, message)
    } else {
        (RelayReason::Running, summary)
    }
}

fn isolation_advice(observation: &Observation) -> String {
    if observation
        .all_nodes()
        .all(|(_, facts)| facts.live().is_none())
    {
        return ", and neither does the operator".to_owned();
    }
    format!(
        "; check that DNS resolves {}, and that NetworkPolicies let the relays reach DNS and port \
         {PORT_PROBE} of the nodes",
        addresses::nodes_service_name(&observation.cluster.name)
    )
}
