//! Without a view that the nodes live by: the first one, and going on after the object was lost or
//! restored from a backup (V10).

use std::collections::BTreeSet;

use standby_core::{Epoch, FOREIGN_VOLUME_MESSAGE, Micros, NodeId, View};

use super::situation::Situation;
use super::{Phase, Recovery, consent, hearing, outage};
use crate::candidate;
use crate::memory::Tracker;
use crate::observe::{NodeFacts, NodeReport, NodeRole, Observation, PodFacts, PvcFacts};

/// Views that cannot come from the recorded one: those that nodes have adopted, and one that was seen
/// recorded before something older was put back.
pub(super) fn ahead_of<'a>(
    observation: &'a Observation,
    memory: &'a Tracker,
    view: &View,
) -> Option<Vec<&'a View>> {
    let mut ahead: Vec<&View> = adopted(observation)
        .filter(|adopted| {
            adopted.cluster_id == view.cluster_id
                && (adopted.epoch > view.epoch
                    || (adopted.epoch == view.epoch && !adopted.agrees_with(view)))
        })
        .collect();
    ahead.extend(memory.once_recorded(observation, view.epoch));
    (!ahead.is_empty()).then_some(ahead)
}

/// Whether nodes live by a later view than the recorded one, or may yet say so.
pub(super) fn view_in_doubt(observation: &Observation, memory: &Tracker, now: Micros) -> bool {
    observation.view().is_none_or(|view| {
        ahead_of(observation, memory, view).is_some()
            || !hearing::unheard(observation, memory, view, now).is_empty()
    })
}

fn adopted(observation: &Observation) -> impl Iterator<Item = &View> {
    reports(observation).filter_map(|report| report.view.as_ref())
}

fn reports(observation: &Observation) -> impl Iterator<Item = &NodeReport> {
    observation
        .nodes
        .values()
        .filter_map(|facts: &NodeFacts| facts.report.as_ref())
}

/// No view object. A first view is made only for volumes that never had one (V10).
pub(super) fn without_view(observation: &Observation, memory: &Tracker) -> Situation {
    let mut known: Vec<&View> = adopted(observation).collect();
    if let Some(epoch) = known.iter().map(|view| view.epoch).max() {
        known.extend(memory.once_recorded(observation, epoch));
        return recovery(observation, memory, None, &known);
    }
    let mut awaited = Vec::new();
    let mut first: Option<NodeId> = None;
    let unused = never_used(observation, memory);
    // Nodes that exist beside the wanted ones have to be asked too: their volumes may hold data. New ones may have been
    // too many for the hosts, and then never report.
    let asked = |name: &String| observation.wanted(name) || !unused.contains(name);
    let nodes = observation.nodes.iter();
    for (name, facts) in nodes.filter(|(name, _)| asked(name)) {
        match facts.live() {
            Some(report) if !report.refusal.is_empty() => {
                awaited.push(format!("{name} refuses: {}", report.refusal));
            }
            Some(report) if report.cluster_id != observation.cluster.id => {
                awaited.push(format!("{name} belongs to cluster {}", report.cluster_id));
            }
            Some(_) => {}
            None => awaited.push(format!("{name} has not reported")),
        }
    }
    for name in &observation.cluster.wanted {
        match observation.node(name) {
            None => awaited.push(format!("{name} does not exist yet")),
            Some(facts) => {
                if first.is_none() && !observation.cluster.requests.fences(name) {
                    first = facts.live().map(|report| report.node.clone());
                }
            }
        }
    }
    match first {
        Some(node) if awaited.is_empty() => Situation {
            promote: Some(node),
            ..Situation::of(
                Phase::FirstView,
                "there is no view, and every node reports a volume that never had one",
            )
        },
        _ => Situation {
            unused,
            ..Situation::of(
                Phase::AwaitingNodes,
                format!(
                    "the first view waits for every node: {}",
                    awaited.join("; ")
                ),
            )
        },
    }
}

/// Nodes on whose volumes nothing can have been acknowledged: their claims were made for this very resource, and no
/// view was ever recorded for it (V1). Not whoever was taken over from an earlier cluster (V10), nor one that says
/// anything else of its volume.
fn never_used(observation: &Observation, memory: &Tracker) -> BTreeSet<String> {
    let had_view = memory.once_recorded(observation, Epoch(0)).is_some();
    if observation.cluster.had_view || had_view {
        return BTreeSet::new();
    }
    let new = |facts: &NodeFacts| {
        let plain = |report: &NodeReport| {
            report.refusal.is_empty() && report.cluster_id == observation.cluster.id
        };
        let pod = facts.pod.as_ref();
        let foreign = pod.is_some_and(|p| {
            p.container
                .termination_message
                .contains(FOREIGN_VOLUME_MESSAGE)
        });
        facts.pvc_created_for_cluster && !foreign && facts.report.as_ref().is_none_or(plain)
    };
    let nodes = observation.nodes.iter();
    nodes
        .filter(|(_, facts)| new(facts))
        .map(|(name, _)| name.clone())
        .collect()
}

fn is_recorded(recorded: Option<&View>) -> String {
    recorded.map_or_else(
        || "there is no view object".to_owned(),
        |view| format!("the view object is at epoch {}", view.epoch),
    )
}

/// The view object is missing, or older than the views `known` (V10).
pub(super) fn recovery(
    observation: &Observation,
    memory: &Tracker,
    recorded: Option<&View>,
    known: &[&View],
) -> Situation {
    let is = is_recorded(recorded);
    let Some(&highest) = known.iter().max_by_key(|view| view.epoch) else {
        return Situation::of(
            Phase::RecoveryBlocked,
            format!("{is}, and no node reports a view"),
        );
    };
    let (mut missing, evidence) = asked(observation, highest);
    // A primary that works stays: only the object was lost.
    let in_role = observation
        .live(&highest.primary)
        .filter(|report| report.role == NodeRole::Primary && report.refusal.is_empty())
        .map(|report| report.node.clone());
    let mut could = candidate::promotable(observation, memory, highest, true);
    outage::keep_longest(observation, memory, &mut could);
    // One that speaks from another volume will not come with the old one.
    let silent = |name: &str| observation.node(name).and_then(NodeFacts::live).is_none();
    let awaited = outage::awaited(observation, highest, &could);
    let may_lack = in_role.is_none() && awaited.into_iter().any(silent);
    let promote = in_role.or_else(|| could.first().cloned());
    if promote.is_none() {
        missing.push(why_nobody_leads(observation, memory, highest));
    }
    let nodes = if adopted(observation).any(|adopted| adopted == highest) {
        format!("{is}, but nodes have adopted epoch {}", highest.epoch)
    } else {
        format!("{is}, but epoch {} was recorded before", highest.epoch)
    };
    let mut recovery = Recovery {
        above: highest.epoch,
        evidence: evidence.join(", "),
        loses_up_to: None,
        approval: None,
    };
    if missing.is_empty() {
        return Situation {
            promote,
            recover: Some((highest.clone(), recovery)),
            ..Situation::of(
                Phase::Recovering,
                format!("{nodes}, and every node has been asked"),
            )
        };
    }
    missing.sort();
    missing.dedup();
    let missing = missing.join("; ");
    // Going on without what is acknowledged is another thing than going on without asking everybody.
    if promote.is_none() || may_lack {
        recovery.loses_up_to = Some(consent::at_risk(observation, memory, highest));
    }
    let promote = promote.or_else(|| furthest(observation));
    let consent = consent::check_recovery(observation, highest, recovery.loses_up_to);
    let consent = consent.and_then(Result::ok);
    let (phase, why) = match consent.filter(|_| promote.is_some()) {
        Some(consent) => {
            recovery.approval = Some(consent.clone());
            let why = format!(
                "{nodes}; {} consented to going on although not every node was asked: {missing}",
                consent.by
            );
            (Phase::Recovering, why)
        }
        None => (
            Phase::RecoveryBlocked,
            format!("{nodes}; going on without loss needs every node: {missing}"),
        ),
    };
    Situation {
        promote,
        recover: Some((highest.clone(), recovery)),
        ..Situation::of(phase, why)
    }
}

fn why_nobody_leads(observation: &Observation, memory: &Tracker, highest: &View) -> String {
    let barred = |node: &NodeId| {
        let why = candidate::barred(observation, memory, highest, observation.live(node)?)?;
        Some(format!("{}: {why}", node.name))
    };
    let barred: Vec<String> = highest.complete.iter().filter_map(barred).collect();
    let can = if barred.is_empty() {
        "be reached".to_owned()
    } else {
        format!("lead ({})", barred.join("; "))
    };
    format!("no complete node of epoch {} can {can}", highest.epoch)
}

/// The node whose log reaches furthest among those that can be asked and take part: with consent it goes
/// on when no complete node can.
fn furthest(observation: &Observation) -> Option<NodeId> {
    observation
        .nodes
        .iter()
        .filter(|(name, _)| !observation.cluster.requests.fences(name))
        .filter_map(|(_, facts)| facts.live())
        .filter(|report| report.refusal.is_empty() && report.cluster_id == observation.cluster.id)
        .max_by_key(|report| (report.last, std::cmp::Reverse(&report.node)))
        .map(|report| report.node.clone())
}

/// Whether a node has nothing that it could tell: it waits for a host, and its claim for a volume.
fn never_ran(facts: &NodeFacts) -> bool {
    let no_volume = |claim: &PvcFacts| claim.volume.is_none() && !claim.lost && !claim.deleting;
    let no_host = |pod: &PodFacts| pod.host.is_none() && !pod.waiting_reason.is_empty();
    facts.pvc.as_ref().is_some_and(no_volume) && facts.pod.as_ref().is_some_and(no_host)
}

/// Who cannot be asked, or contradicts `highest`; and what the others said.
fn asked(observation: &Observation, highest: &View) -> (Vec<String>, Vec<String>) {
    let mut missing = Vec::new();
    let mut evidence = Vec::new();
    for (name, facts) in &observation.nodes {
        match facts.live() {
            Some(report) => evidence.push(format!("{name} epoch {}", report.epoch())),
            None if never_ran(facts) => evidence.push(format!("{name} has no volume yet")),
            None => missing.push(format!("{name} cannot be asked")),
        }
    }
    for name in &observation.cluster.wanted {
        if observation.node(name).is_none() {
            missing.push(format!("{name} does not exist"));
        }
    }
    for node in highest.complete.iter().chain(&highest.synchronous) {
        if observation.live(node).is_none() {
            missing.push(format!("{node} of epoch {} cannot be asked", highest.epoch));
        }
    }
    if highest.cluster_id != observation.cluster.id {
        missing.push(format!("it is a view of cluster {}", highest.cluster_id));
    }
    for report in reports(observation) {
        if report
            .view
            .as_ref()
            .is_some_and(|v| v.epoch == highest.epoch && !v.agrees_with(highest))
        {
            missing.push(format!(
                "{} has another view of epoch {}",
                report.node, highest.epoch
            ));
        }
    }
    (missing, evidence)
}
