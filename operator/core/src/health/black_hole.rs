//! Locates MTU black holes: links that drop full-sized packets without ICMP, and pass small ones.
//!
//! Each node probes every other. A link is *broken* if either direction keeps losing its probes, and
//! *clean* if both keep delivering them between two hosts. Any other link is no evidence, like that of
//! an unreachable node.
//!
//! A broken link does not show which end causes it. A node is *at fault* only if its links to both ends
//! of a clean link are broken. So no node is at fault in a cluster of two, or if all links are broken.

use crate::limits;
use crate::model::{MtuProbes, NodeFacts, NodeReport, Observation};

/// Selects the report of a node that counts.
type Source = fn(&NodeFacts) -> Option<&NodeReport>;

/// Both directions of a link, as far as their senders report them.
fn probes<'a>(
    observation: &'a Observation,
    [one, other]: [&str; 2],
    source: Source,
) -> [Option<&'a MtuProbes>; 2] {
    [(one, other), (other, one)].map(|(from, to)| {
        let mut all = source(observation.node(from)?)?.pressure.mtu_probes.iter();
        all.find(|probes| probes.peer == to && from != to)
    })
}

fn loses_probes(observation: &Observation, ends: [&str; 2], source: Source) -> bool {
    let mut directions = probes(observation, ends, source).into_iter().flatten();
    directions.any(MtuProbes::show_black_hole)
}

/// Whether the link between two nodes is broken.
pub(crate) fn is_broken(observation: &Observation, ends: [&str; 2]) -> bool {
    loses_probes(observation, ends, NodeFacts::live)
}

/// Whether the link between two nodes is clean.
pub(crate) fn is_clean(observation: &Observation, ends: [&str; 2]) -> bool {
    let arrive = |probes: &MtuProbes| probes.arrived >= limits::BLACK_HOLE_PROBES_ARRIVED_MIN;
    let mut directions = probes(observation, ends, NodeFacts::live).into_iter();
    directions.all(|probes| probes.is_some_and(arrive))
        && !observation.colocation(ends[0], ends[1]).same_host
}

fn broken_peers<'a>(observation: &'a Observation, name: &str) -> Vec<&'a str> {
    let names = observation.nodes.keys().map(String::as_str);
    names
        .filter(|peer| is_broken(observation, [name, peer]))
        .collect()
}

/// Whether the node `name` is at fault.
pub(crate) fn is_at_fault(observation: &Observation, name: &str) -> bool {
    let peers = broken_peers(observation, name);
    let has_clean_link = |one| {
        peers
            .iter()
            .any(|other| is_clean(observation, [one, other]))
    };
    peers.iter().copied().any(has_clean_link)
}

/// Whether large writes would stall if the primary waited for the node `name`.
pub(crate) fn would_stall_writes(observation: &Observation, name: &str) -> bool {
    let view = observation.view();
    view.is_some_and(|view| is_broken(observation, [&view.primary.name, name]))
}

/// The number of broken links of the node `name`, for ranking it. The last report of an unreachable
/// node counts here, so that a failed primary still tells its successors apart.
pub(crate) fn broken_links(observation: &Observation, name: &str) -> usize {
    let is_broken =
        |peer: &&String| loses_probes(observation, [name, peer], |facts| facts.report.as_ref());
    observation.nodes.keys().filter(is_broken).count()
}

/// The other ends of the broken links that are reported under the node `name`. If neither end is at
/// fault, a link is reported once, under the end that writes depend on less.
pub(crate) fn reported_peers<'a>(observation: &'a Observation, name: &str) -> Vec<&'a str> {
    let mut peers = broken_peers(observation, name);
    if !is_at_fault(observation, name) {
        let role = |name: &str| (observation.is_primary(name), observation.is_standby(name));
        // Among equal roles, the later name comes second.
        let comes_first = |peer: &str| (role(peer), name) > (role(name), peer);
        peers.retain(|peer| comes_first(peer) && !is_at_fault(observation, peer));
    }
    peers
}
