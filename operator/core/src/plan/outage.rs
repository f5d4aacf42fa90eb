//! Everything has restarted, the operator too: what was committed may be in no memory, and a disk may lack what it had
//! called synced (V11). Whoever has the longest log leads, and those who may have a longer one are given time to come.
//! Never decides whether the primary has failed.

use standby_core::{Micros, NodeId, View};

use super::Phase;
use super::situation::Situation;
use crate::limits;
use crate::memory::Memory;
use crate::observe::Observation;

/// Keeps those of `nodes` whose log ends last, and those that are known to have gone on. What another one lacks may have
/// been acknowledged: a standby hears of a commit only after the client.
pub(super) fn keep_longest(observation: &Observation, memory: &Memory, nodes: &mut Vec<NodeId>) {
    let whole = |node: &NodeId| {
        let report = observation.live(node);
        report.is_some_and(|report| memory.whole.get(node) == Some(&report.run))
    };
    let end = |node: &NodeId| observation.live(node).map(|report| report.last);
    let last = nodes.iter().map(end).max();
    nodes.retain(|node| whole(node) || Some(end(node)) == last);
}

/// Nobody of those who `could` lead, of whom there is one at least, is known to have kept what it had, and another
/// complete node may still come and have more. A log that lacks acknowledged writes would be what the others are cut
/// back to, so this waits for them, for as long as pods may take to start. Writes need a second node anyway.
pub(super) fn others_may_have_more(
    observation: &Observation,
    memory: &Memory,
    view: &View,
    could: &[NodeId],
    now: Micros,
) -> Option<Situation> {
    let limit = Micros::from_millis(limits::STARTING_MAX_MS);
    let kept = |node: &NodeId| {
        let report = observation.live(node);
        report.is_some_and(|report| !report.log_unconfirmed)
    };
    if memory.promotable.held(now) >= limit || could.iter().any(kept) {
        return None;
    }
    let comes = |node: &&NodeId| {
        let facts = observation.node(&node.name);
        let claim = facts.and_then(|facts| facts.claim.as_ref());
        observation.live(node).is_none()
            && claim.is_some_and(|claim| !claim.deleting && !claim.lost)
    };
    let awaited: Vec<&str> = view
        .complete
        .iter()
        .filter(comes)
        .map(|node| node.name.as_str())
        .collect();
    if awaited.is_empty() {
        return None;
    }
    let why = format!(
        "everything has restarted, and {} may have more than {}",
        awaited.join(", "),
        could[0].name
    );
    Some(Situation {
        wait_until: Some(limit),
        ..Situation::of(Phase::Starting, why)
    })
}
