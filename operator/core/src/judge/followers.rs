//! What the facts say about the nodes that a primary waits for.

use standby_core::{Micros, NodeId};

use super::{link_in_words, link_lost};
use crate::observe::{NodeFacts, NodeReport, Observation, Peer, Stream};
use crate::plan::rolling::{self, RolloutStep};

/// How a synchronous node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Synchronous {
    /// Acknowledges.
    Fine,
    /// Only one of operator and primary has lost it, which is no failure.
    Suspected {
        /// In words.
        why: String,
    },
    /// Its connection stands, and the primary has heard nothing from it for so long that it counts as lost:
    /// nothing it acknowledges arrives. Whoever else can do that should take its place.
    Unheard {
        /// In words.
        why: String,
    },
    /// Works, but will leave: replace it, without hurry.
    Leaving {
        /// In words.
        why: String,
    },
    /// Failed: writes wait for it in vain.
    Failed {
        /// In words.
        why: String,
    },
}

/// Judges a synchronous node, by the operator's stream and the primary's link to it.
#[must_use]
pub fn synchronous(observation: &Observation, primary: &NodeReport, node: &NodeId) -> Synchronous {
    let name = &node.name;
    let Some(facts) = observation.node(name) else {
        return Synchronous::Failed {
            why: format!("pod {name} does not exist"),
        };
    };
    let peer = primary.peer(node);
    let heard_by_primary = peer.is_some_and(|peer| peer_alive(observation, peer));
    if let Some(report) = facts.live() {
        if report.node != *node {
            let why = format!(
                "{name} runs on volume {}, the view names {}",
                report.node.volume, node.volume
            );
            return Synchronous::Failed { why };
        }
        if !report.refusal.is_empty() {
            return Synchronous::Failed {
                why: format!("{name} refuses: {}", report.refusal),
            };
        }
    }
    if holds_up_writes(observation, primary, node) {
        let why = format!("writes on {} wait for {name} in vain", primary.node.name);
        return Synchronous::Failed { why };
    }
    if !heard_by_primary {
        let by_primary = format!("{} has lost {name}", primary.node.name);
        if let Some(gone) = gone_for_operator(facts) {
            return Synchronous::Failed {
                why: format!("{by_primary}; {gone}"),
            };
        }
        // Right after a change of view followers connect anew: only a lasting cut counts.
        let lasting = observation.cluster.thresholds.silence_min;
        if let Some(link) = facts.live().and_then(|report| report.link.as_ref())
            && link_lost(observation, link)
            && peer.is_some_and(|peer| peer.silent >= lasting)
        {
            let why = format!(
                "{by_primary}, and {name} has lost it: {}",
                link_in_words(link)
            );
            return Synchronous::Failed { why };
        }
        if peer.is_some_and(|peer| peer.connected) {
            let why = format!(
                "{} hears nothing from {name} although its connection stands",
                primary.node.name
            );
            return Synchronous::Unheard { why };
        }
        return Synchronous::Suspected { why: by_primary };
    }
    if let Some(gone) = gone_for_operator(facts) {
        return Synchronous::Suspected {
            why: format!("only the operator has lost {name}: {gone}"),
        };
    }
    let fenced = || {
        let fenced = observation.cluster.requests.fences(name);
        fenced.then(|| format!("{name} is fenced"))
    };
    match ending(observation, name, facts).or_else(fenced) {
        Some(why) => Synchronous::Leaving { why },
        None => Synchronous::Fine,
    }
}

/// Why a node that works will not be there for long.
pub(crate) fn ending(observation: &Observation, name: &str, facts: &NodeFacts) -> Option<String> {
    let pod = facts.pod.as_ref();
    if pod.is_some_and(|pod| pod.deleting_since.is_some()) {
        return Some(format!("pod {name} is being deleted"));
    }
    if facts.pvc.as_ref().is_some_and(|claim| claim.deleting) {
        return Some(format!("the volume claim of {name} is being deleted"));
    }
    if facts.pvc.as_ref().is_some_and(|claim| claim.lost) {
        return Some(format!("the volume of {name} is lost"));
    }
    if !observation.wanted(name) {
        return Some(format!("{name} is above spec.instances"));
    }
    match rolling::turn(observation) {
        // Of the primary's turn the planned moves take care.
        RolloutStep::Demote {
            node,
            synchronous: true,
            why,
            ..
        } if node == name => Some(why),
        _ => None,
    }
}

/// Why the operator cannot reach a node; none while it can.
pub(crate) fn gone_for_operator(facts: &NodeFacts) -> Option<String> {
    if facts.live().is_some() {
        return None;
    }
    match (&facts.pod, &facts.stream) {
        (None, _) => Some("its pod does not exist".into()),
        (Some(pod), _) if pod.finished || pod.container.exited => Some(format!(
            "its container has terminated ({})",
            pod.container.exit_reason
        )),
        (_, Stream::Lost(loss)) => Some(format!("operator: {loss}")),
        (_, Stream::None) => Some("it has no address".into()),
        (_, Stream::Alive) => None,
    }
}

/// Whether the primary hears a follower well enough to wait for it: a silence counts as it does on every
/// other stream. One that takes in a snapshot answers no heartbeats.
#[must_use]
pub fn peer_alive(observation: &Observation, peer: &Peer) -> bool {
    let thresholds = &observation.cluster.thresholds;
    let phi = if peer.in_snapshot { 0.0 } else { peer.phi };
    peer.connected && !thresholds.exceeded_by(peer.silent, phi)
}

/// Whether writes have waited for exactly this node longer than a stuck write path may last.
#[must_use]
pub fn holds_up_writes(observation: &Observation, primary: &NodeReport, node: &NodeId) -> bool {
    stalled_by(primary, node)
        .is_some_and(|waiting| waiting >= observation.cluster.stuck_write_timeout)
}

/// For how long writes have waited for this node.
#[must_use]
pub fn stalled_by(primary: &NodeReport, node: &NodeId) -> Option<Micros> {
    let stall = primary.stall.as_ref()?;
    (!stall.local_disk && stall.nodes.contains(node)).then_some(stall.waiting)
}
