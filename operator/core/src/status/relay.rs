//! What the status says of the relays: the reason and message of `RelayReady`, and the hosts that
//! lack one.

use std::collections::BTreeSet;

use standby_api::reasons::RelayReason;
use standby_api::{addresses, names};

use super::inputs::Inputs;
use super::problem::State;
use crate::limits::{HOSTS_IN_MESSAGE_MAX, HOSTS_WITHOUT_RELAY_LISTED_MAX};
use crate::model::{Observation, RelayAbsence, RelayFacts};
use crate::resources::limits::PORT_PROBE;
use crate::rules::relay::relay_fallbacks;
use crate::spec::relay::Routing;

/// The state of `RelayReady`, unless an object was refused.
pub(super) fn state(inputs: Inputs<'_>, facts: &RelayFacts) -> State<RelayReason> {
    use RelayReason::{Running, Sidecar, Updating};

    match coverage(inputs, facts) {
        // A relay that is not up to date may lack the ports.
        (reason @ (Running | Sidecar), message) if facts.has_member_ports => {
            let name = addresses::relay_name(&inputs.observation.cluster.name);
            let endpoints = addresses::MEMBER_PORTS.map(|port| format!("{name}:{port}"));
            let endpoints = endpoints.join(",");
            State::holds(reason, format!("{message}; the endpoints are {endpoints}"))
        }
        (reason @ (Running | Sidecar | Updating), message) => State::holds(reason, message),
        (reason, message) => State::fails(reason, message),
    }
}

fn coverage(inputs: Inputs<'_>, facts: &RelayFacts) -> (RelayReason, String) {
    let cluster = &inputs.observation.cluster;
    if cluster.hibernated {
        let message = "no relay runs while the cluster is hibernated";
        return (RelayReason::Hibernated, message.to_owned());
    }
    let name = addresses::relay_name(&cluster.name);
    if !facts.routing.has_host_relays() {
        let message = format!(
            "relays run only as sidecars, which the label {} adds if the chart's policy is installed; \
             {name} leads other clients straight to the primary",
            names::LABEL_RELAY_FOR
        );
        return (RelayReason::Sidecar, message);
    }
    let Some(hosts) = facts.hosts else {
        let message = format!("waiting for DaemonSet {name}");
        return (RelayReason::Starting, message);
    };
    let summary = format!(
        "{} of {} selected hosts have a ready relay",
        hosts.ready, hosts.desired
    );
    let effects = effects_on_clients(inputs, facts);
    let starvation = starvation(facts);
    let has_failure = facts
        .uncovered_hosts(RelayAbsence::is_fault)
        .next()
        .is_some();
    let stepped_aside = facts.uncovered_hosts(|absence| absence == RelayAbsence::SteppedAside);
    let isolated = hosts.isolated.saturating_sub(stepped_aside.count());
    // A quota, a `LimitRange` or a full host can keep an update out for good, and only the `DaemonSet` says so.
    let update = (hosts.updated < hosts.desired).then(|| {
        format!(
            "the relays are being updated, with {} of them up to date; if the update does not finish, \
             see the pods and Events of DaemonSet {name}",
            hosts.updated
        )
    });
    let (reason, parts) = if hosts.desired == 0 {
        let cause = "spec.relay.podTemplate selects no host".to_owned();
        (RelayReason::NoHosts, vec![Some(cause), effects, starvation])
    } else if starvation.is_some() && !(has_failure && hosts.ready < hosts.desired) {
        let parts = vec![starvation, effects, Some(summary), update];
        (RelayReason::Starved, parts)
    } else if hosts.ready < hosts.desired && isolated > 0 {
        let cause = format!(
            "the relays on {} of {} hosts reach no node{}",
            isolated,
            hosts.desired,
            isolation_advice(inputs.observation)
        );
        let parts = vec![Some(cause), effects, starvation];
        (RelayReason::NodesUnreachable, parts)
    } else if hosts.ready < hosts.desired {
        let cause = format!("only {summary}");
        let advice = format!("see the pods and Events of DaemonSet {name}");
        let parts = vec![Some(cause), effects, starvation, Some(advice)];
        (RelayReason::HostsNotReady, parts)
    } else if let Some(host) = still_bypassed(inputs, facts) {
        let cause = format!("waiting for Service {name} to lead to the relay on {host}");
        (RelayReason::Starting, vec![Some(cause), Some(summary)])
    } else if update.is_some() {
        (RelayReason::Updating, vec![update, Some(summary), effects])
    } else {
        (RelayReason::Running, vec![Some(summary), effects])
    };
    (reason, join(parts).unwrap_or_default())
}

fn join(parts: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn starved_hosts(facts: &RelayFacts) -> BTreeSet<&str> {
    facts.starved.values().map(String::as_str).collect()
}

fn starvation(facts: &RelayFacts) -> Option<String> {
    let remedy = match &facts.cpu_limit {
        Some(limit) => format!(
            "raise its CPU limit of {limit} in spec.relay.resources, and its request too if the host is busy"
        ),
        None => "raise its CPU request in spec.relay.resources".to_owned(),
    };
    let hosts = host_list(&Vec::from_iter(starved_hosts(facts)))?;
    Some(format!(
        "clients on {hosts} have a relay that gets too little CPU: {remedy} (an amount in \
         spec.relay.podTemplate overrides it)"
    ))
}

/// A host whose relay is ready, but may not get all of its new connections yet.
fn still_bypassed<'a>(inputs: Inputs<'a>, facts: &RelayFacts) -> Option<&'a str> {
    let mut bypassed = inputs.tracker.bypassed_hosts.at(inputs.moment.now);
    bypassed.find(|host| facts.uncovered_hosts(|_| true).all(|other| other != *host))
}

/// The value of `status.hostsWithoutRelay`. The `DaemonSet` decides whether any host lacks a relay,
/// because an admission plugin may select fewer hosts than its template does.
pub(super) fn hosts_without_relay(observation: &Observation) -> Vec<String> {
    let is_short =
        |facts: &&RelayFacts| facts.hosts.is_none_or(|hosts| hosts.ready < hosts.desired);
    let relay = observation.cluster.relay.iter().filter(is_short);
    let missing: Vec<&str> = relay
        .flat_map(|facts| facts.uncovered_hosts(RelayAbsence::is_fault))
        .collect();
    let starved = observation.cluster.relay.iter().flat_map(starved_hosts);
    missing
        .iter()
        .copied()
        .chain(starved.filter(|host| !missing.contains(host)))
        .take(HOSTS_WITHOUT_RELAY_LISTED_MAX)
        .map(str::to_owned)
        .collect()
}

/// Names the hosts without a ready relay, by what their clients get.
fn effects_on_clients(inputs: Inputs<'_>, facts: &RelayFacts) -> Option<String> {
    let fallbacks = relay_fallbacks(inputs.observation, inputs.tracker).unwrap_or_default();
    let direct = facts
        .uncovered_hosts(|_| true)
        .filter(|host| fallbacks.serves(host));
    let direct: Vec<&str> = direct.collect();
    let others = facts.uncovered_hosts(|absence| !absence.is_starved());
    let others: Vec<&str> = others.filter(|host| !direct.contains(host)).collect();
    let effect_on_others = if facts.routing == Routing::PreferSameNode {
        "go through another host".to_owned()
    } else {
        let name = addresses::relay_name(&inputs.observation.cluster.name);
        format!("cannot connect to {name}")
    };
    let clause = |hosts, effect| Some(format!("clients on {} {effect}", host_list(hosts)?));
    join([
        clause(&direct, "bypass the relay"),
        clause(&others, &effect_on_others),
    ])
}

fn host_list(hosts: &[&str]) -> Option<String> {
    let (named, rest) = hosts.split_at(hosts.len().min(HOSTS_IN_MESSAGE_MAX));
    let named = named.join(", ");
    match (hosts.len(), rest.len()) {
        (0, _) => None,
        (_, 0) => Some(named),
        (_, more) => Some(format!("{named} and {more} more")),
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
