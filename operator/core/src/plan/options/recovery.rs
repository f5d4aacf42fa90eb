//! Options for a view recovery that is blocked by an unreachable node (V10).

use standby_api::names;
use standby_core::View;

use super::option::{ManualAction, ManualOption, annotate_command, deleted_pvc_warning, loss};
use crate::assess::{Situation, ViewRecovery};
use crate::model::{NodeFacts, NodeRole, Observation, Recovery};
use crate::rules::data_loss;

pub(super) fn recovery_options(
    observation: &Observation,
    situation: &Situation,
) -> Vec<ManualOption> {
    let mut options: Vec<ManualOption> = observation
        .nodes
        .iter()
        .filter(|(_, facts)| facts.live().is_none())
        .map(|(name, facts)| restore_node(observation, name, facts))
        .collect();
    let Some(ViewRecovery { highest, recovery }) = &situation.view_recovery else {
        return options;
    };
    for node in &highest.complete {
        if recovery.loses_up_to.is_some() && observation.is_fenced(&node.name) {
            options.push(ManualOption::unfence(observation, &node.name));
        }
    }
    options.push(approve_recovery(observation, situation, highest, recovery));
    options
}

fn restore_node(observation: &Observation, name: &str, facts: &NodeFacts) -> ManualOption {
    let caveat = if let Some(warning) = deleted_pvc_warning(observation, name) {
        format!("; unless its volume is permanently gone, {warning}")
    } else if facts.is_losing_volume() {
        "; if its volume is permanently gone, delete its PVC and its pod".to_owned()
    } else {
        String::new()
    };
    let cost = format!(
        "bring {name} back so that it can report: loses nothing; writes continue meanwhile if the \
         primary is working{caveat}"
    );
    ManualOption::new(ManualAction::Wait, Some(name), cost)
}

fn approve_recovery(
    observation: &Observation,
    situation: &Situation,
    highest: &View,
    recovery: &Recovery,
) -> ManualOption {
    let cluster = data_loss::qualified_name(observation);
    let epoch = highest.epoch;
    let loses_up_to = recovery
        .loses_up_to
        .map_or_else(String::new, |index| format!(r#""losesUpTo":{index},"#));
    let approval = format!(
        r#"{{"cluster":"{cluster}","epoch":{epoch},{loses_up_to}"by":"YOUR NAME","why":"THE REASON"}}"#
    );
    let primary = observation.live(&highest.primary);
    let outlook = if primary.is_some_and(|report| report.role == NodeRole::Primary) {
        "; the current primary keeps its role"
    } else {
        ""
    };
    let cost = format!(
        "{}MAY LOSE writes acknowledged after epoch {epoch} by unreachable nodes ({}){outlook}",
        known_loss(observation, situation, recovery),
        unaccounted_nodes(observation, highest).join(", ")
    );
    let node = situation
        .next_primary
        .as_ref()
        .map(|node| node.name.as_str());
    ManualOption {
        loses_up_to: recovery.loses_up_to.map(|index| index.0),
        epoch: Some(epoch.0),
        command: Some(annotate_command(
            observation,
            names::ANNOTATION_ACCEPT_RECOVERY,
            &approval,
        )),
        ..ManualOption::new(ManualAction::AcceptRecovery, node, cost)
    }
}

/// The nodes that are unreachable, or that run on a different volume than the one in the complete
/// set.
fn unaccounted_nodes<'a>(observation: &'a Observation, highest: &View) -> Vec<&'a str> {
    let is_accounted_for = |name: &str| {
        observation
            .live_by_name(name)
            .is_some_and(|report| !highest.needs(name) || highest.complete.contains(&report.node))
    };
    observation
        .nodes
        .keys()
        .map(String::as_str)
        .filter(|name| !is_accounted_for(name))
        .collect()
}

/// Describes the certain loss when no promotable node has every acknowledged write. Empty
/// otherwise.
fn known_loss(observation: &Observation, situation: &Situation, recovery: &Recovery) -> String {
    let next_primary = situation.next_primary.as_ref();
    let report = next_primary.and_then(|node| observation.live(node));
    match (report, recovery.loses_up_to) {
        // The unreachable nodes may have had a later view, so no report is a witness.
        (Some(report), Some(at_risk)) => format!("{}; and ", loss(report, at_risk, false)),
        _ => String::new(),
    }
}
