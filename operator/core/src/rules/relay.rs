//! Which nodes serve the clients of `NAME-relay` that have no relay.
//!
//! The Service routes only within a host, and every network plugin takes an endpoint's host from its
//! `nodeName`. So an endpoint with a node's address and the name of a host serves that host's
//! clients, and no others. kube-proxy and Cilium keep one endpoint per address, so each node can
//! stand in for only one relay. With `PreferSameNode`, hints name the hosts instead, and those that
//! are left over use another host's relay.

use super::routes::forwarders;
use crate::limits::{HOSTS_PER_ENDPOINT_HINT_MAX, HOSTS_WITHOUT_RELAY_PUSHED_MAX};
use crate::model::{Observation, RelayAbsence};
use crate::spec::relay::Routing;
use crate::tracker::Tracker;

/// The nodes behind `NAME-relay`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RelayFallbacks<'a> {
    /// The primary, if any client needs it.
    pub primary: Option<Fallback<'a>>,
    /// The followers that forward for further hosts.
    pub followers: Vec<Fallback<'a>>,
}

/// A node that stands in for relays.
#[derive(Debug, PartialEq, Eq)]
pub struct Fallback<'a> {
    /// The node.
    pub node: &'a str,
    /// The hosts that it serves. If there are none, it serves every client of the Service.
    pub hosts: Vec<&'a str>,
}

impl RelayFallbacks<'_> {
    /// Whether a node stands in for the relay of `host`.
    #[must_use]
    pub fn serves(&self, host: &str) -> bool {
        let mut all = self.primary.iter().chain(&self.followers);
        all.any(|fallback| fallback.hosts.contains(&host))
    }
}

/// `None` if the cluster has no fallback, or it is not yet known which hosts need one.
#[must_use]
pub fn relay_fallbacks<'a>(
    observation: &'a Observation,
    tracker: &Tracker,
) -> Option<RelayFallbacks<'a>> {
    let relay = observation.cluster.relay.as_ref()?;
    let primary = observation.view().map(|view| view.primary.name.as_str());
    let primary = primary.filter(|name| observation.pod(name).is_some_and(|pod| pod.ip.is_some()));
    let mut hosts = relay.uncovered_hosts(|_| true);
    let mut assign = |node, count| {
        let hosts: Vec<&str> = hosts.by_ref().take(count).collect();
        (!hosts.is_empty()).then_some(Fallback { node, hosts })
    };
    let mut fallbacks = RelayFallbacks::default();
    match relay.routing {
        Routing::Local => return None,
        Routing::LocalOrDirect | Routing::PreferSameNode if relay.uncovered.is_none() => {
            return None;
        }
        Routing::LocalOrDirect => {
            fallbacks.primary = primary.and_then(|node| assign(node, 1));
            let followers = forwarders(observation, tracker).into_iter().flatten();
            fallbacks.followers = followers
                .filter(|node| Some(*node) != primary)
                .filter_map(|node| assign(node, 1))
                .collect();
        }
        Routing::PreferSameNode => {
            fallbacks.primary = primary.and_then(|node| assign(node, HOSTS_PER_ENDPOINT_HINT_MAX));
        }
        Routing::Primary => {
            let hosts = Vec::new();
            fallbacks.primary = primary.map(|node| Fallback { node, hosts });
        }
    }
    Some(fallbacks)
}

/// The hosts whose clients should go back to their relay once it is ready. The nodes learn of that
/// from a host's leaving this list, and the last one to leave is always on it.
pub fn hosts_awaiting_relay(observation: &Observation) -> Vec<String> {
    let relay = observation.cluster.relay.iter();
    relay
        .filter(|relay| relay.routing != Routing::Local)
        .flat_map(|relay| relay.uncovered_hosts(|absence| absence != RelayAbsence::NotSelected))
        .take(HOSTS_WITHOUT_RELAY_PUSHED_MAX)
        .map(str::to_owned)
        .collect()
}

/// The addresses of the starved relays that may step aside, because a node stands in for them.
#[must_use]
pub fn relays_with_fallback(observation: &Observation, tracker: &Tracker) -> Vec<String> {
    let fallbacks = relay_fallbacks(observation, tracker).unwrap_or_default();
    let starved = observation
        .cluster
        .relay
        .iter()
        .filter(|relay| !relay.restricts_clients)
        .flat_map(|relay| &relay.starved);
    starved
        .filter(|(_, host)| fallbacks.serves(host))
        .map(|(address, _)| address.to_string())
        .collect()
}

/// Whether more hosts lack a relay than the primary can serve, so that followers serve the others.
/// It stays true when [`relay_fallbacks`] drops a stalled follower, which must still send its clients away.
#[must_use]
pub fn followers_replace_relays(observation: &Observation) -> bool {
    observation.cluster.relay.as_ref().is_some_and(|relay| {
        relay.routing == Routing::LocalOrDirect && relay.uncovered_hosts(|_| true).nth(1).is_some()
    })
}
