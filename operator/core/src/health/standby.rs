//! Health evaluation of the followers that the primary waits for.

use standby_core::{Micros, NodeId};

use super::connectivity::{describe_link, link_lost, peer_alive, unreachable_reason};
use crate::model::{LinkState, NodeFacts, NodeReport, Observation, Peer};

/// The health of a synchronous standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StandbyHealth {
    /// The standby acknowledges writes.
    Healthy,
    /// Either the operator or the primary has lost the standby, but not both. This is not a
    /// failure.
    Suspected { why: String },
    /// The connection is open, but the primary has received nothing for longer than the thresholds
    /// allow. The standby should be replaced if another node is ready.
    Silent { why: String },
    /// The standby has failed, and writes are blocked on it.
    Failed { why: String },
}

/// Evaluates the standby `node` from the operator's stream to it and from the primary's report.
pub(crate) fn evaluate(
    observation: &Observation,
    primary: &NodeReport,
    node: &NodeId,
) -> StandbyHealth {
    let name = &node.name;
    let failed = |why| StandbyHealth::Failed { why };
    let Some(facts) = observation.node(name) else {
        return failed(format!("pod {name} does not exist"));
    };
    if let Some(report) = facts.live() {
        if report.node != *node {
            return failed(format!(
                "{name} runs on volume {}, but the view names {}",
                report.node.volume, node.volume
            ));
        }
        if report.refuses() {
            return failed(format!("{name} refuses: {}", report.refusal));
        }
    }
    let timeout = observation.cluster.stuck_write_timeout;
    if blocks_writes_for(primary, node).is_some_and(|waiting| waiting >= timeout) {
        let primary = &primary.node.name;
        return failed(format!("writes on {primary} are blocked on {name}"));
    }
    let peer = primary.peer(node);
    if !peer.is_some_and(|peer| peer_alive(observation, peer)) {
        return evaluate_lost(observation, &primary.node.name, name, facts, peer);
    }
    match unreachable_reason(facts) {
        Some(reason) => StandbyHealth::Suspected {
            why: format!("only the operator has lost {name}: {reason}"),
        },
        None => StandbyHealth::Healthy,
    }
}

/// Whether the standby `node` has failed or is silent.
pub(crate) fn is_lost(observation: &Observation, primary: &NodeReport, node: &NodeId) -> bool {
    use StandbyHealth::{Failed, Silent};
    matches!(
        evaluate(observation, primary, node),
        Failed { .. } | Silent { .. }
    )
}

/// Evaluates a standby that the primary does not reach.
fn evaluate_lost(
    observation: &Observation,
    primary: &str,
    name: &str,
    facts: &NodeFacts,
    peer: Option<&Peer>,
) -> StandbyHealth {
    let lost = format!("{primary} has lost {name}");
    if let Some(reason) = unreachable_reason(facts) {
        return StandbyHealth::Failed {
            why: format!("{lost}; {reason}"),
        };
    }
    // Followers reconnect after every view change, so only a lasting disconnect counts.
    let silence_min = observation.cluster.thresholds.silence_min;
    if let Some(link) = facts.live().and_then(|report| report.link.as_ref())
        && link_lost(observation, link)
        && let Some(peer) = peer
        && peer.silent >= silence_min
        // A standby that has not connected yet may have adopted the view before the primary did.
        && (link.state != LinkState::NotPrimary || peer.connected)
    {
        let why = format!("{lost}, and {name} has lost it: {}", describe_link(link));
        return StandbyHealth::Failed { why };
    }
    if peer.is_some_and(|peer| peer.connected) {
        let why = format!("{primary} receives nothing from {name} although it is connected");
        return StandbyHealth::Silent { why };
    }
    StandbyHealth::Suspected { why: lost }
}

/// How long writes have been waiting for `node`, if they are.
pub(crate) fn blocks_writes_for(primary: &NodeReport, node: &NodeId) -> Option<Micros> {
    let stall = primary.stall.as_ref()?;
    (!stall.local_disk && stall.nodes.contains(node)).then_some(stall.waiting)
}
