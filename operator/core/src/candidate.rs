//! Who could be promoted, who is the best of them, and why the others cannot (V3). One judgement,
//! which the planner acts on and people read.

use standby_core::{Epoch, NodeId, View};

use crate::judge;
use crate::memory::Tracker;
use crate::observe::{NodeFacts, NodeReport, NodeRole, Observation};

/// Whether a node could be promoted now without losing anything, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CandidateVerdict {
    /// The pod's name.
    pub name: String,
    /// The node, when its volume is known.
    pub node: Option<NodeId>,
    /// It could.
    pub promotable: bool,
    /// Why, or why not; one line.
    pub why: String,
}

/// How a node's volume is known to have been put back to an earlier state, if it is.
pub(crate) fn put_back(memory: &Tracker, view: &View, report: &NodeReport) -> Option<String> {
    let committed = memory.lacks(view, report)?;
    Some(format!(
        "its log ends at {}, and entries up to {committed} were committed: its volume was put back to an \
         earlier state (V11)",
        report.last.index
    ))
}

/// Why a complete node that reports must not lead all the same.
pub(crate) fn barred(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    report: &NodeReport,
) -> Option<String> {
    if observation.cluster.requests.fences(&report.node.name) {
        return Some("it is fenced".into());
    }
    if !report.refusal.is_empty() && !report.refuses_view {
        return Some(format!("it refuses: {}", report.refusal));
    }
    if report.epoch() > view.epoch.max(Epoch(1)) {
        return Some(format!(
            "it has adopted epoch {}, above the recorded one",
            report.epoch()
        ));
    }
    if let Some(why) = put_back(memory, view, report) {
        return Some(why);
    }
    if let Some(name) = fenced_with_more(observation, view, report) {
        return Some(format!(
            "its log is not confirmed, and the log of {name}, which is fenced, is longer: lift that fence"
        ));
    }
    let mut doubters = judge::doubters(observation, view).peekable();
    if doubters.peek().is_some() && !doubters.any(|doubter| doubter.node == report.node) {
        return Some("it may have cut acknowledged writes after a primary that lacks them".into());
    }
    None
}

/// A fenced node goes on acknowledging while nobody can take its place. What it has more than a node that restarted may
/// have been acknowledged (V11), and would be cut if that one led.
fn fenced_with_more<'a>(
    observation: &Observation,
    view: &'a View,
    report: &NodeReport,
) -> Option<&'a str> {
    let has_more = |node: &&NodeId| {
        let said = observation
            .node(&node.name)
            .and_then(|facts| facts.report.as_ref());
        let longer = said.is_some_and(|other| other.node == **node && other.last > report.last);
        report.may_be_shortened(view) && longer && observation.cluster.requests.fences(&node.name)
    };
    view.complete
        .iter()
        .find(has_more)
        .map(|node| node.name.as_str())
}

/// Nodes that could be promoted, the best first. `itself`: the old primary is one of them.
pub(crate) fn promotable(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    itself: bool,
) -> Vec<NodeId> {
    let mut nodes: Vec<(u8, _, std::cmp::Reverse<_>, NodeId)> = view
        .complete
        .iter()
        .filter(|node| itself || **node != view.primary)
        .filter_map(|node| {
            let report = observation.live(node)?;
            if barred(observation, memory, view, report).is_some() {
                return None;
            }
            // A node that is about to go is the last resort.
            let going = !observation.node(&node.name)?.stays() || report.wants_switchover;
            let rank = match (
                going,
                view.synchronous.contains(node),
                *node == view.primary,
            ) {
                (false, true, _) => 0,
                (false, false, false) => 1,
                (false, false, true) => 2,
                (true, ..) => 3,
            };
            let place = observation.place(&node.name);
            Some((rank, place, std::cmp::Reverse(report.last), node.clone()))
        })
        .collect();
    nodes.sort();
    nodes.into_iter().map(|(.., node)| node).collect()
}

/// The best of [`promotable`].
pub(crate) fn best(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    itself: bool,
) -> Option<NodeId> {
    promotable(observation, memory, view, itself)
        .into_iter()
        .next()
}

/// Judges every node there is, in order of their names.
#[must_use]
pub fn candidates(observation: &Observation, memory: &Tracker) -> Vec<CandidateVerdict> {
    let Some(view) = observation.view() else {
        return observation
            .nodes
            .keys()
            .map(|name| CandidateVerdict {
                name: name.clone(),
                node: None,
                promotable: false,
                why: "no view is recorded yet".into(),
            })
            .collect();
    };
    observation
        .nodes
        .iter()
        .map(|(name, facts)| candidate(observation, memory, view, name, facts))
        .collect()
}

fn candidate(
    observation: &Observation,
    memory: &Tracker,
    view: &View,
    name: &str,
    facts: &NodeFacts,
) -> CandidateVerdict {
    let verdict = |node: Option<&NodeId>, promotable: bool, why: String| CandidateVerdict {
        name: name.to_owned(),
        node: node.cloned(),
        promotable,
        why,
    };
    let recorded = view.complete.iter().find(|node| node.name == name);
    let Some(report) = facts.live() else {
        let pod = facts.pod.as_ref().filter(|pod| !pod.container.exited);
        let waits = pod.map(|pod| pod.waiting_reason.clone());
        let why = waits
            .filter(|waits| !waits.is_empty())
            .or_else(|| judge::gone_for_operator(facts))
            .unwrap_or_else(|| "it has not reported yet".into());
        return verdict(recorded, false, why);
    };
    let node = Some(&report.node);
    if !view.complete.contains(&report.node) {
        let why = match recorded {
            Some(was) => format!(
                "it runs on volume {}; the one with every acknowledged write was {}",
                report.node.volume, was.volume
            ),
            None => format!(
                "it may lack acknowledged writes: not complete in epoch {}",
                view.epoch
            ),
        };
        return verdict(node, false, why);
    }
    if let Some(why) = barred(observation, memory, view, report) {
        return verdict(node, false, why);
    }
    if report.node == view.primary {
        let why = match report.role {
            NodeRole::Restarted => "it was primary, has restarted and has every acknowledged write",
            NodeRole::SteppedDown => "it stepped down and has every acknowledged write",
            _ => "it is primary",
        };
        return verdict(node, true, why.into());
    }
    let why = format!(
        "it has every acknowledged write (complete in epoch {})",
        view.epoch
    );
    verdict(node, true, why)
}
