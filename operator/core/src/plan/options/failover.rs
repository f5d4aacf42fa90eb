//! Options for a cluster whose primary has failed, is unreachable, or is refused by its followers.

use standby_api::names;
use standby_api::reasons::{Fault, Phase};
use standby_core::View;

use super::option::{
    ManualAction, ManualOption, TROUBLESHOOTING_PAGE, annotate_command, deleted_pvc_warning, loss,
    restart_command, unready_host,
};
use crate::assess::{Situation, standby_targets};
use crate::health::primary::refusing_replicas;
use crate::model::{NodeFacts, NodeReport, NodeRole, Observation};
use crate::rules::candidates::{self, Vacancy};
use crate::rules::{Context, data_loss};

/// Promoting a complete node, or getting one back.
pub(super) fn lossless_options(
    ctx: Context<'_>,
    situation: &Situation,
    view: &View,
) -> Vec<ManualOption> {
    let observation = ctx.observation;
    let mut options = Vec::new();
    for node in candidates::successors(ctx, view, Vacancy::PrimaryFailed) {
        let request = format!("{}@{}", node.name, view.epoch);
        let cost = "loses nothing; writes resume within about a second";
        options.push(ManualOption {
            epoch: Some(view.epoch.0),
            command: Some(annotate_command(
                observation,
                names::ANNOTATION_PROMOTE,
                &request,
            )),
            ..ManualOption::new(ManualAction::Promote, Some(&node.name), cost)
        });
    }
    for node in &view.complete {
        let name = &node.name;
        let has_failed = *node == view.primary && situation.failure.is_some();
        options.push(match observation.live(node) {
            _ if observation.is_fenced(name) => ManualOption::unfence(observation, name),
            Some(report) if report.refuses_own_volume() => salvage_volume(name),
            Some(report) if !has_failed || report.role != NodeRole::Primary => continue,
            _ => restore_node(observation, situation, view, name),
        });
    }
    options
}

/// For a complete node that refuses its own volume.
fn salvage_volume(name: &str) -> ManualOption {
    let cost = format!(
        "keep the volume of {name}, which it refuses; if no other copy is left, see \"The only \
         copy is damaged\" in {TROUBLESHOOTING_PAGE}: MAY LOSE its last writes"
    );
    ManualOption::new(ManualAction::Wait, Some(name), cost)
}

/// For a complete node that is unreachable or has failed as primary.
fn restore_node(
    observation: &Observation,
    situation: &Situation,
    view: &View,
    name: &str,
) -> ManualOption {
    let outlook = "loses nothing, if its volume is intact; writes wait until it is back";
    let cost = if let Some(warning) = deleted_pvc_warning(observation, name) {
        format!("{warning}: {outlook}")
    } else {
        let fault = situation.failure.as_ref().map(|failure| failure.fault);
        let host_may_be_at_fault = fault.is_none_or(|fault| fault == Fault::Unreachable);
        let cost = match host_of(observation, name).filter(|_| host_may_be_at_fault) {
            Some(host) => format!("bring {name} back (host {host}): {outlook}"),
            None => format!("bring {name} back: {outlook}"),
        };
        match unready_host(observation, name) {
            Some(host) => format!(
                "{cost}; run the command only if host {host} is permanently down: a volume that \
                 can move is then started elsewhere"
            ),
            None => cost,
        }
    };
    let action = if view.primary.name == name {
        ManualAction::Restart
    } else {
        ManualAction::Wait
    };
    ManualOption::new(action, Some(name), cost).with_command(restart_command(observation, name))
}

fn host_of<'a>(observation: &'a Observation, name: &str) -> Option<&'a str> {
    observation.pod(name)?.host.as_deref()
}

/// Promoting a node that may lack acknowledged writes.
pub(super) fn data_loss_options(ctx: Context<'_>, view: &View) -> Vec<ManualOption> {
    let observation = ctx.observation;
    let cluster = data_loss::qualified_name(observation);
    let epoch = view.epoch;
    let at_risk = data_loss::highest_at_risk(ctx, view);
    let has_witness = data_loss::has_witness(ctx, view);
    let option = |report: &NodeReport| {
        let name = &report.node.name;
        let cost = loss(report, at_risk, has_witness);
        let approval = format!(
            r#"{{"cluster":"{cluster}","epoch":{epoch},"node":"{name}","losesUpTo":{at_risk},"by":"YOUR NAME","why":"THE REASON"}}"#
        );
        ManualOption {
            loses_up_to: Some(at_risk.0),
            epoch: Some(epoch.0),
            command: Some(annotate_command(
                observation,
                names::ANNOTATION_ACCEPT_DATA_LOSS,
                &approval,
            )),
            ..ManualOption::new(ManualAction::AcceptDataLoss, Some(name), cost)
        }
    };
    let candidates = data_loss::forced_candidates(ctx, view);
    if !candidates.is_empty() {
        return candidates.into_iter().map(option).collect();
    }
    // A retained volume has no pod, and so no report.
    let is_surplus = |(name, facts): &(&String, &NodeFacts)| {
        let mut pvc = facts.pvc.iter();
        !observation.wanted(name)
            && !view.needs(name)
            && pvc.any(|pvc| pvc.is_usable() && !pvc.is_pending())
    };
    let add_back = |(name, _): (&String, _)| {
        let cost = format!(
            "only if no in-sync node comes back: {name} can be promoted with a data-loss approval \
             once the spec has it again, so raise spec.instances or restore its replica group"
        );
        ManualOption::new(ManualAction::AddNode, Some(name), cost)
    };
    let surplus = observation.nodes.iter().filter(is_surplus);
    surplus.map(add_back).collect()
}

/// The operator reaches neither the primary nor a standby. Writes may still be succeeding, so no
/// option that could lose any is offered.
pub(super) fn unknown_primary_options(observation: &Observation, view: &View) -> Vec<ManualOption> {
    if view
        .synchronous
        .iter()
        .any(|node| observation.live(node).is_some())
    {
        return Vec::new();
    }
    let primary = &view.primary.name;
    let with_host = |name: &str| match host_of(observation, name) {
        Some(host) => format!("{name} (host {host})"),
        None => name.to_owned(),
    };
    let mut options = Vec::new();
    for node in &view.synchronous {
        let cost = format!(
            "restore connectivity to {}: loses nothing; it has every acknowledged write and takes \
             over at once if {primary} has failed",
            with_host(&node.name)
        );
        options.push(ManualOption::new(
            ManualAction::Wait,
            Some(&node.name),
            cost,
        ));
    }
    let cost = format!(
        "restore connectivity to {}: loses nothing; if it is working, writes continue meanwhile",
        with_host(primary)
    );
    options.push(ManualOption::new(ManualAction::Wait, Some(primary), cost));
    if let Some(command) = restart_command(observation, primary) {
        let condition = unready_host(observation, primary).map_or_else(String::new, |host| {
            format!(" (only if host {host} is really down)")
        });
        let cost = format!(
            "terminate {primary}{condition}: loses nothing, if its volume is intact; if it is \
             still working, writes stop until it or another node with every acknowledged write \
             is back; the cost of proceeding without them is shown then"
        );
        options.push(
            ManualOption::new(ManualAction::Restart, Some(primary), cost).with_command(command),
        );
    }
    options
}

/// Writes are blocked, and the only nodes that could become the standby refuse the primary because
/// it lacks committed entries (V11).
pub(super) fn refused_primary_options(
    observation: &Observation,
    situation: &Situation,
    view: &View,
) -> Vec<ManualOption> {
    let refusing: Vec<&str> = refusing_replicas(observation, view)
        .map(|report| report.node.name.as_str())
        .collect();
    let has_no_target =
        |primary| standby_targets::targets(observation, situation, view, primary).is_empty();
    if refusing.is_empty() || !observation.live(&view.primary).is_some_and(has_no_target) {
        return Vec::new();
    }
    let cluster = &observation.cluster.name;
    let namespace = &observation.cluster.namespace;
    let mut options = Vec::new();
    // One more than the existing nodes, so that at least one is new.
    let count = observation.nodes.len() + 1;
    if i32::try_from(count).is_ok_and(|count| count <= names::INSTANCES_MAX) {
        let cost = "keeps every volume; writes resume once the new node is in sync";
        let command =
            format!("kubectl scale standbycluster {cluster} -n {namespace} --replicas={count}");
        options.push(ManualOption::new(ManualAction::AddNode, None, cost).with_command(command));
    }
    // The operator does not recreate a node that is above `spec.instances` or that the view needs.
    let is_recreated = |name: &&str| observation.wanted(name) && !view.needs(name);
    for name in refusing.into_iter().filter(is_recreated) {
        let cost = format!(
            "MAY LOSE the last copy of acknowledged writes that {} lacks: take a snapshot of the \
             volume of {name} first; writes resume once it has resynced",
            view.primary.name
        );
        // The command deletes the pod too, because the operator never deletes one that holds such a
        // volume.
        let command = format!("kubectl delete pvc/{name} pod/{name} -n {namespace} --wait=false");
        options
            .push(ManualOption::new(ManualAction::Resync, Some(name), cost).with_command(command));
    }
    options
}

/// No node can be promoted, and a replica that may have the best copy still refuses the lost
/// primary (V11). Not even an approval promotes a refusing node, but a restart clears the refusal.
pub(super) fn diverged_replica_options(
    observation: &Observation,
    situation: &Situation,
) -> Vec<ManualOption> {
    let view = if situation.phase == Phase::RecoveryBlocked {
        let recovery = situation.view_recovery.as_ref();
        recovery.map(|recovery| &recovery.highest)
    } else {
        observation
            .view()
            .filter(|_| situation.phase == Phase::FailoverBlocked)
    };
    // A primary that refuses its own volume is running but will never serve.
    let primary_is_lost = |view: &&View| {
        observation
            .live(&view.primary)
            .is_none_or(NodeReport::refuses_own_volume)
    };
    let Some(view) = view.filter(primary_is_lost) else {
        return Vec::new();
    };
    let option = |report: &NodeReport| {
        let name = &report.node.name;
        let primary = &view.primary.name;
        let warning = deleted_pvc_warning(observation, name)
            .map_or_else(String::new, |warning| warning + "; ");
        let cost = format!(
            "{warning}only if no in-sync node comes back: {name} has writes that {primary} \
             lacked, and can be promoted with a data-loss approval once it has restarted. That \
             LOSES all that {primary} acknowledged since their logs diverged, however few \
             entries the approval counts; restart the clients afterward"
        );
        ManualOption::new(ManualAction::Restart, Some(name), cost)
            .with_command(restart_command(observation, name))
    };
    refusing_replicas(observation, view).map(option).collect()
}
