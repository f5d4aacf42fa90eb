//! Which connections between the operator, the primary and the followers are working.

use crate::model::{LinkState, NodeFacts, Observation, Peer, PrimaryLink, Stream};
use standby_core::View;
use standby_core::detect::Loss;

/// Whether the primary's connection to `peer` is healthy enough to wait for it. The thresholds are
/// those of every other stream, except that phi is ignored during a resync, when a follower answers
/// no heartbeats.
pub(crate) fn peer_alive(observation: &Observation, peer: &Peer) -> bool {
    let phi = if peer.in_snapshot { 0.0 } else { peer.phi };
    peer.connected && !observation.cluster.thresholds.exceeded_by(peer.silent, phi)
}

/// Whether the primary reaches the node `name`. If so, the node is alive whatever its host's status
/// says.
pub(crate) fn primary_reaches(observation: &Observation, name: &str) -> bool {
    let is_reached = |peer: &Peer| peer.node.name == name && peer_alive(observation, peer);
    observation
        .live_primary()
        .is_some_and(|primary| primary.peers.iter().any(is_reached))
}

/// Whether the operator reaches a primary that needs a follower to acknowledge writes, and that has
/// none left. In manual mode or during a pause, no other operator would fail over either.
#[must_use]
pub fn primary_lost_all_followers(observation: &Observation) -> bool {
    let cluster = &observation.cluster;
    let is_reached = |peer: &Peer| peer_alive(observation, peer);
    cluster.automatic
        && !cluster.requests.paused
        && observation
            .view()
            .is_some_and(|view| !view.synchronous.is_empty())
        && observation
            .live_primary()
            .is_some_and(|primary| !primary.peers.iter().any(is_reached))
}

/// Whether the primary is sending the node `name` a snapshot, which can take hours. The node may be
/// silent meanwhile.
pub(crate) fn is_resyncing(observation: &Observation, name: &str) -> bool {
    let is_receiver = |peer: &Peer| peer.node.name == name && peer.connected && peer.in_snapshot;
    observation
        .live_primary()
        .is_some_and(|primary| primary.peers.iter().any(is_receiver))
}

/// A follower that reaches the primary of `view`. If there is one, the primary is alive even if the
/// operator cannot reach it.
pub(crate) fn follower_reaching_primary<'a>(
    observation: &'a Observation,
    view: &View,
) -> Option<&'a str> {
    observation
        .live_reports()
        .find(|report| {
            report.epoch() == view.epoch
                && report.link.is_some_and(|link| link.state == LinkState::Up)
        })
        .map(|report| report.node.name.as_str())
}

/// Whether a follower has lost its connection to the primary.
pub(super) fn link_lost(observation: &Observation, link: &PrimaryLink) -> bool {
    match link.state {
        LinkState::Refused | LinkState::NotPrimary => true,
        LinkState::Silent => observation
            .cluster
            .thresholds
            .exceeded_by(link.silent, link.phi),
        LinkState::Up | LinkState::Unknown => false,
    }
}

pub(super) fn describe_link(link: &PrimaryLink) -> String {
    match link.state {
        LinkState::Up => "reaches it".into(),
        LinkState::Silent => {
            let (silence, phi) = (link.silent, link.phi);
            Loss::Silent { silence, phi }.to_string()
        }
        LinkState::Refused => "connection refused".into(),
        LinkState::NotPrimary => "it replies that it is not primary".into(),
        LinkState::Unknown => "no link state reported".into(),
    }
}

/// Why the operator cannot reach a node. `None` if it can, or if the stream is up and the first
/// report is pending.
pub(crate) fn unreachable_reason(facts: &NodeFacts) -> Option<String> {
    if facts.live().is_some() {
        return None;
    }
    match (&facts.pod, &facts.stream) {
        (None, _) => Some("its pod does not exist".into()),
        (Some(pod), _) if pod.is_terminated() => Some(format!(
            "its container has terminated ({})",
            pod.container.exit_reason
        )),
        (_, Stream::Lost(loss)) => Some(format!("operator: {loss}")),
        (_, Stream::None) => Some("it has no address".into()),
        (_, Stream::Alive) => None,
    }
}

/// Why a node has no live report.
pub(crate) fn no_report_reason(facts: &NodeFacts) -> String {
    unreachable_reason(facts).unwrap_or_else(|| "it has not reported yet".into())
}
