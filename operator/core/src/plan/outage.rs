//! Everything has restarted, the operator too: what was committed may be in no memory, and a disk may lack what it had
//! called synced (V11). Whoever has the longest log leads, and those who may have a longer one are given time to come.
//! Never decides whether the primary has failed.

use standby_core::{Micros, NodeId, Position, View};

use super::Phase;
use super::situation::{Failure, Situation};
use crate::candidate;
use crate::limits;
use crate::memory::Tracker;
use crate::observe::{NodeFacts, Observation};

/// Who could follow a primary that has failed so, the best first.
pub(super) fn could_lead(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    failure: &Failure,
) -> Vec<NodeId> {
    let mut could = candidate::promotable(observation, memory, view, failure.may_go_on());
    if failure.may_go_on() {
        keep_longest(observation, memory, &mut could);
    }
    could
}

/// Keeps those of `nodes` whose log ends last, and those that are known to have gone on. What another one lacks may have
/// been acknowledged: a standby hears of a commit only after the client.
pub(super) fn keep_longest(observation: &Observation, memory: &Tracker, nodes: &mut Vec<NodeId>) {
    let whole = |node: &NodeId| {
        let report = observation.live(node);
        report.is_some_and(|report| memory.intact_runs.get(node) == Some(&report.run))
    };
    let end = |node: &NodeId| observation.live(node).map(|report| report.last);
    let last = last_of(observation, nodes);
    nodes.retain(|node| whole(node) || end(node) == last);
}

/// Leaves out those of `nodes` that have restarted, and have less than another of them.
pub(super) fn pass_over_shortened(observation: &Observation, view: &View, nodes: &mut Vec<NodeId>) {
    let last = last_of(observation, nodes);
    nodes.retain(|node| {
        let report = observation.live(node);
        report.is_some_and(|report| !report.may_be_shortened(view) || Some(report.last) == last)
    });
}

fn last_of(observation: &Observation, nodes: &[NodeId]) -> Option<Position> {
    let reports = nodes.iter().filter_map(|node| observation.live(node));
    reports.map(|report| report.last).max()
}

/// Nobody of those who `could` lead, of whom there is one at least, is known to have kept what it had, and another
/// complete node has more, or may still come and have more. A log that lacks acknowledged writes would be what the others are cut
/// back to, so this waits for them, for as long as pods may take to start. Writes need a second node anyway.
pub(super) fn others_may_have_more(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    could: &[NodeId],
    now: Micros,
) -> Option<Situation> {
    let limit = Micros::from_millis(limits::STARTING_MAX_MS);
    let awaited = awaited(observation, view, could);
    if memory.copy_missed.held(now) >= limit || awaited.is_empty() {
        return None;
    }
    let why = format!(
        "no log is confirmed, and {} may have more than {}",
        awaited.join(", "),
        could[0].name
    );
    Some(Situation {
        wait_until: Some(limit),
        ..Situation::of(Phase::Starting, why)
    })
}

/// Whether that wait's time runs: not while a promotion waits for something else, as the API server or a person.
pub(super) fn misses_somebody(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    failure: &Failure,
) -> bool {
    let could = could_lead(observation, memory, view, failure);
    !observation.cluster.requests.paused
        && !could.is_empty()
        && !awaited(observation, view, &could).is_empty()
}

/// Complete nodes that may have acknowledged writes which all who `could` lead have lost.
pub(super) fn awaited<'a>(
    observation: &Observation,
    view: &'a View,
    could: &[NodeId],
) -> Vec<&'a str> {
    let mut reports = could.iter().filter_map(|node| observation.live(node));
    if reports.any(|report| !report.may_be_shortened(view)) {
        return Vec::new();
    }
    let longest = last_of(observation, could);
    let has_volume = |facts: &NodeFacts| {
        // A pod keeps the volume of a claim that is being deleted.
        let held = facts.pod.is_some();
        facts
            .pvc
            .as_ref()
            .is_some_and(|claim| !claim.lost && (held || !claim.deleting))
    };
    let comes = |node: &&NodeId| match observation.live(node) {
        // Cut off, or its disk hangs: either may pass.
        Some(report) => report.refusal.is_empty() && Some(report.last) > longest,
        None => observation.node(&node.name).is_some_and(has_volume),
    };
    view.complete
        .iter()
        .filter(comes)
        .map(|node| node.name.as_str())
        .collect()
}
