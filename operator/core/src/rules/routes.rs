//! Which nodes the Services `NAME-ha` and `NAME-nodes` lead to.

use super::site::main_nodes;
use crate::health::{is_unfit, may_read};
use crate::model::{NodeFacts, Observation};
use crate::tracker::Tracker;

/// How well a node serves a client of `NAME-ha`, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// Its clients outlive the primary.
    Follower,
    Primary,
    /// It holds requests until it finds a primary.
    Detached,
}

/// The nodes behind `NAME-ha`: all that are equally the best. `None` while a ready node has not
/// reported to this operator, which cannot tell then whether that node forwards.
#[must_use]
pub fn forwarders<'a>(observation: &'a Observation, tracker: &Tracker) -> Option<Vec<&'a str>> {
    let primary = observation.view().map(|view| &view.primary.name);
    let mut ranked = Vec::new();
    for (name, facts) in &observation.nodes {
        if facts.active_pod().is_none() || !may_read(observation, name) {
            continue;
        }
        let rank = if primary == Some(name) {
            Rank::Primary
        } else if tracker.forwarders.is_detached(name) {
            Rank::Detached
        } else {
            Rank::Follower
        };
        if facts.report.as_ref()?.forwards {
            ranked.push((rank, name.as_str()));
        }
    }
    let best = ranked.iter().map(|(rank, _)| *rank).min();
    ranked.retain(|(rank, _)| Some(*rank) == best);
    Some(ranked.into_iter().map(|(_, name)| name).collect())
}

/// The nodes that get no new clients from `NAME-ha`, but may still serve earlier ones. They stay in
/// its slices as terminating, because Cilium resets the connections to an address that vanishes.
///
/// No timer ends this: a watch, or a client without HTTP/2, stays on its node for as long as it can.
#[must_use]
pub fn draining_forwarders<'a>(observation: &'a Observation, ready: &[&str]) -> Vec<&'a str> {
    let still_serves = |name: &str, facts: &NodeFacts| {
        let forwards = facts
            .live()
            .is_some_and(|report| report.forwards && !is_unfit(observation, report));
        forwards && !observation.is_fenced(name)
    };
    let nodes = observation.nodes.iter();
    nodes
        .filter(|(name, facts)| !ready.contains(&name.as_str()) && still_serves(name, facts))
        .map(|(name, _)| name.as_str())
        .collect()
}

/// The nodes that have a name in `NAME-nodes`: all that may become primary, whatever their health,
/// because resolvers cache a missing name. A finished pod has given up its address.
#[must_use]
pub fn named_nodes(observation: &Observation) -> Vec<&str> {
    let has_pod = |facts: &NodeFacts| facts.pod.as_ref().is_some_and(|pod| !pod.finished);
    main_nodes(observation)
        .filter(|(_, facts)| has_pod(facts))
        .map(|(name, _)| name.as_str())
        .collect()
}
