//! Which nodes can be promoted without losing writes (V3), in which order, and why the others
//! cannot. The planner and the status use the same rules.

use std::cmp::Reverse;

use standby_core::{Epoch, NodeId, View};

use super::context::Context;
use super::longest_log::{self, Exemption};
use super::rollout;
use crate::health::connectivity::no_report_reason;
use crate::health::degraded::{is_damaged, is_slow};
use crate::health::eligibility::{Obstacle, first_obstacle};
use crate::health::primary::refusing_complete_nodes;
use crate::health::{black_hole, disk};
use crate::model::{NodeFacts, NodeReport, NodeRole};

/// Whether a node could be promoted now without losing writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CandidateVerdict {
    /// The pod name.
    pub name: String,
    /// The node could be promoted.
    pub promotable: bool,
    /// A one-line reason for the verdict.
    pub why: String,
}

/// The circumstances in which a new primary is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vacancy {
    /// The primary has failed and cannot succeed itself.
    PrimaryFailed,
    /// The primary's process restarted, or the view is being recovered. Every process may have
    /// restarted, and the old primary is a candidate.
    Restart,
    /// The primary stepped down, and is the fallback if no other node can take over.
    SteppedDown,
}

/// The nodes that can fill `vacancy`, best first.
pub(crate) fn successors(ctx: Context<'_>, view: &View, vacancy: Vacancy) -> Vec<NodeId> {
    let mut nodes = promotable(ctx, view);
    match vacancy {
        Vacancy::PrimaryFailed => nodes.retain(|node| *node != view.primary),
        Vacancy::Restart => {
            longest_log::drop_shorter_logs(ctx, view, &mut nodes, Exemption::IntactRun);
            nodes.sort_by_key(|node| is_damaged(ctx.observation, node));
        }
        Vacancy::SteppedDown => {
            longest_log::drop_shorter_logs(ctx, view, &mut nodes, Exemption::ConfirmedLog);
        }
    }
    nodes
}

/// The primary criterion for ordering candidates, best first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    Standby,
    OtherComplete,
    OldPrimary,
    /// The node is about to shut down or lose its volume.
    Leaving,
}

/// The reachable complete nodes that are not disqualified, best first. The old primary is included.
pub(crate) fn promotable(ctx: Context<'_>, view: &View) -> Vec<NodeId> {
    let observation = ctx.observation;
    let tier = |report: &NodeReport| {
        if !observation.is_active(&report.node.name) || report.wants_switchover {
            Tier::Leaving
        } else if view.synchronous.contains(&report.node) {
            Tier::Standby
        } else if report.node == view.primary {
            Tier::OldPrimary
        } else {
            Tier::OtherComplete
        }
    };
    let mut reports: Vec<&NodeReport> = view
        .complete
        .iter()
        .filter_map(|node| observation.live(node))
        .filter(|report| disqualification(ctx, view, report).is_none())
        .collect();
    reports.sort_by_key(|report| {
        let name = &report.node.name;
        let preference = observation.preference_rank(name);
        (
            tier(report),
            report.is_damaged(),
            disk::cannot_take_writes(observation, name),
            black_hole::broken_links(observation, name),
            // Such a node would soon have to switch over again.
            !observation.wanted(name) || rollout::is_due(observation, name),
            is_slow(observation, &report.node),
            report.has_holes,
            preference,
            Reverse(report.last),
            observation.cluster.primary_crowding(name),
            &report.node,
        )
    });
    reports.iter().map(|report| report.node.clone()).collect()
}

/// Why a reachable complete node must not be promoted, if there is a reason.
pub(crate) fn disqualification(
    ctx: Context<'_>,
    view: &View,
    report: &NodeReport,
) -> Option<String> {
    let observation = ctx.observation;
    let obstacles = [Obstacle::Fenced, Obstacle::RefusesOwnVolume];
    if let Some(obstacle) = first_obstacle(observation, report, &obstacles) {
        return Some(obstacle.describe("it", report));
    }
    if report.epoch() > view.epoch.max(Epoch(1)) {
        return Some(format!(
            "it has adopted epoch {}, above the recorded one",
            report.epoch()
        ));
    }
    if let Some(evidence) = rollback_evidence(ctx, view, report) {
        return Some(evidence);
    }
    if let Some(name) = longest_log::fenced_node_ahead(observation, view, report) {
        return Some(format!(
            "its log is not confirmed, and the fenced node {name} has a longer one: unfence that \
             node"
        ));
    }
    let mut refusing = refusing_complete_nodes(observation, view).peekable();
    if refusing.peek().is_some() && !refusing.any(|other| other.node == report.node) {
        return Some(
            "it may have truncated acknowledged writes by following a primary that lacks them"
                .into(),
        );
    }
    None
}

/// Describes the evidence that a node's volume was rolled back, if there is any (V11).
pub(crate) fn rollback_evidence(
    ctx: Context<'_>,
    view: &View,
    report: &NodeReport,
) -> Option<String> {
    let committed = ctx.tracker.committed.missing_from(view, report)?;
    Some(format!(
        "its log ends at {}, but entries up to {committed} were committed: its volume was rolled \
         back (V11)",
        report.last.index
    ))
}

/// A verdict for every node, ordered by name.
pub(crate) fn verdicts(ctx: Context<'_>) -> Vec<CandidateVerdict> {
    let verdict = |(name, facts): (&String, &NodeFacts)| {
        let outcome = match ctx.observation.view() {
            Some(view) => evaluate(ctx, view, name, facts),
            None => Err("no view is recorded yet".into()),
        };
        CandidateVerdict {
            name: name.clone(),
            promotable: outcome.is_ok(),
            why: outcome.unwrap_or_else(|why| why),
        }
    };
    ctx.observation.nodes.iter().map(verdict).collect()
}

/// Why a node can (`Ok`) or cannot (`Err`) be promoted.
fn evaluate(
    ctx: Context<'_>,
    view: &View,
    name: &str,
    facts: &NodeFacts,
) -> Result<String, String> {
    let recorded = view.complete.iter().find(|node| node.name == name);
    let Some(report) = facts.live() else {
        let why = match &facts.pod {
            Some(pod) if !pod.container.exited && !pod.waiting_reason.is_empty() => {
                pod.waiting_reason.clone()
            }
            _ => no_report_reason(facts),
        };
        return Err(why);
    };
    if !view.complete.contains(&report.node) {
        Err(match recorded {
            Some(recorded) => format!(
                "it runs on volume {}, but the volume with every acknowledged write was {}",
                report.node.volume, recorded.volume
            ),
            None => format!(
                "it may lack acknowledged writes: not complete in epoch {}",
                view.epoch
            ),
        })
    } else if let Some(why) = disqualification(ctx, view, report) {
        Err(why)
    } else if report.node == view.primary {
        let why = match report.role {
            NodeRole::Restarted => "it was primary, has restarted and has every acknowledged write",
            NodeRole::SteppedDown => "it stepped down and has every acknowledged write",
            _ => "it is primary",
        };
        Ok(why.into())
    } else {
        let caveat = if report.has_holes {
            ", but its history has holes"
        } else {
            ""
        };
        Ok(format!(
            "it has every acknowledged write (complete in epoch {}){caveat}",
            view.epoch
        ))
    }
}
