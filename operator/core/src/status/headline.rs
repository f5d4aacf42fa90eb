//! The one-line summary in `status.phase`.

use standby_api::reasons::{ConditionReason, Phase};

use super::conditions::standby_shortfall;
use super::fields::truncate;
use super::inputs::Inputs;
use super::{refusals, shortage, site, storage};
use crate::health::compatibility::mismatches;
use crate::model::PhaseExt;
use crate::plan::RolloutStep;
use crate::rules::damage;
use crate::rules::rollout::trial::Hold;
use crate::tracker::Impact;

/// The length limit of the summary, in characters.
const HEADLINE_LENGTH_MAX: usize = 250;

/// Summarizes the cluster's state. `unhealthy` lists the wanted nodes that are not healthy.
pub(super) fn headline(inputs: Inputs<'_>, unhealthy: &[&str]) -> String {
    let plan = inputs.plan;
    if plan.withheld.is_some() {
        return "Paused".into();
    }
    if refusals::stalling(inputs).is_some() && !plan.phase.is_stalled() {
        return "Waiting for user action: the API server refuses an object".into();
    }
    let progress = damage(inputs)
        .or_else(|| class_change(inputs))
        .or_else(|| rollout_progress(&plan.rollout));
    let expired = inputs.tracker.certificates.expired(Impact::Indirect);
    let summary = match plan.phase {
        Phase::Healthy | Phase::Alone | Phase::Replica if expired.is_some() => {
            "Waiting for user action: a certificate has expired"
        }
        Phase::Healthy if shortage::of_primary(inputs).is_some() => {
            "Writes are refused: out of space"
        }
        Phase::Healthy if Hold::after_any_rollback(&inputs.observation.cluster).is_some() => {
            "Waiting for user action: the new pod spec was rolled back"
        }
        Phase::Healthy => match (&progress, unhealthy) {
            (Some(progress), _) => progress,
            (None, []) => &settled(inputs),
            (None, [name]) if plan.resyncs.contains_key(*name) => {
                &format!("{name} {}", plan.resyncs[*name])
            }
            (None, _) => &format!("Waiting for {}", unhealthy.join(", ")),
        },
        Phase::Alone => "Degraded: a single copy acknowledges writes",
        Phase::ViewUnknown => "Reading the recorded view",
        Phase::AwaitingNodes if mismatches(inputs.observation).next().is_some() => {
            "Waiting for user action: a node's image or volume does not suit this cluster"
        }
        Phase::AwaitingNodes => "Setting up: waiting for the nodes",
        Phase::FirstView => "Setting up the primary",
        Phase::Recovering => "Recovering a lost view",
        Phase::RecoveryBlocked => "Waiting for user action: a view was lost",
        Phase::Adopting => "Waiting for the primary to take its role",
        Phase::Establishing => "Setting up the synchronous standby",
        Phase::ReplacingSynchronous => "Replacing the synchronous standby",
        Phase::DroppingPendingStandby => "Replacing a node that does not keep up",
        Phase::PreparingSwitchover => "Preparing a switchover",
        Phase::SwitchingOver => "Switchover in progress",
        Phase::PrimaryFenced => "The primary is fenced and no node can take over",
        Phase::Suspected => "The operator cannot reach the primary",
        Phase::Confirming => "Primary failed: waiting for node reports",
        Phase::FailoverThrottled => "Primary unreachable again: failover is throttled",
        Phase::FailingOver => "Failing over",
        Phase::Starting => "Starting the in-sync nodes",
        Phase::FailoverBlocked => "Primary failed and no node can be promoted",
        Phase::AwaitingManualFailover => "Waiting for user action: the primary failed",
        Phase::Hibernating => "Hibernating",
        Phase::Hibernated => "Hibernated",
        Phase::Deleting => "Deleting",
        Phase::Replica => &match site::replicating(inputs.observation) {
            Some(link) if !link.works => {
                format!("Replica cluster, not replicating: {}", link.reason)
            }
            _ => progress.unwrap_or_else(|| "Replica cluster".to_owned()),
        },
        Phase::Demoting => "Stopping writes for a site switchover",
        Phase::PromotingSite => "Becoming the home site",
        Phase::Superseded => "Superseded: another site was promoted by force",
    };
    truncate(summary, HEADLINE_LENGTH_MAX)
}

/// The summary of a cluster whose nodes are all healthy and up to date.
fn settled(inputs: Inputs<'_>) -> String {
    if let Some(shortfall) = standby_shortfall(inputs.observation) {
        return format!("Degraded: {shortfall}");
    }
    let slow = inputs.plan.slow_nodes.iter();
    let slow: Vec<String> = slow
        .map(|node| match node.shortage {
            Some(shortage) => format!("{} is slow ({})", node.name, shortage.label()),
            None => format!("{} is slow ({} ms)", node.name, node.latency.as_millis()),
        })
        .collect();
    if !slow.is_empty() {
        return slow.join(", ");
    }
    match storage::warnings(inputs).first() {
        Some((reason, _)) => format!("The database needs attention: {reason}"),
        None if storage::is_importing(inputs) => "Import in progress".to_owned(),
        None => "Cluster in healthy state".to_owned(),
    }
}

fn damage(inputs: Inputs<'_>) -> Option<String> {
    let damaged = damage::damaged(inputs.observation);
    let names: Vec<&str> = damaged.map(|(name, _)| name.as_str()).collect();
    if names.is_empty() {
        return damage::hash_mismatch(inputs.observation).map(|_| "The nodes' data differs".into());
    }
    Some(format!("Damaged data on {}", names.join(", ")))
}

fn class_change(inputs: Inputs<'_>) -> Option<String> {
    let storage = &inputs.plan.storage;
    let mut warnings = storage.warnings.iter();
    if warnings.any(|(reason, _)| *reason == ConditionReason::VolumeReplacementBlocked) {
        return Some("Waiting for user action: the volumes cannot be replaced".into());
    }
    Some(format!(
        "Replacing volumes: {}",
        storage.class_change.as_ref()?
    ))
}

/// The progress of a rolling update. `None` if there is none, or if it is not waiting for a
/// particular node.
fn rollout_progress(step: &RolloutStep) -> Option<String> {
    let left = step.left();
    let pods = if left == 1 { "pod" } else { "pods" };
    match step {
        RolloutStep::Replace { node, .. } | RolloutStep::Demote { node, .. } => Some(format!(
            "Rolling update: {node} is next, {left} {pods} left"
        )),
        RolloutStep::Waiting { on: Some(node), .. } => Some(format!(
            "Rolling update: waiting for {node}, {left} {pods} left"
        )),
        RolloutStep::Waiting { on: None, .. } | RolloutStep::Done => None,
    }
}
