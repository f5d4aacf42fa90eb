//! The completion criteria of `--wait`, evaluated against the cluster's status.

use standby_api::orders::short;
use standby_api::reasons::{ConditionReason, Phase};
use standby_api::{OrderOutcome, OrderStatus, StandbyCluster, StandbyClusterStatus, names};
use standby_core::texts::HIBERNATION_REFUSED;

use crate::cluster::{matches_value, members, reason, replica_status, true_condition};
use crate::document::OutcomeDocument;

/// The state that completes a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Complete as soon as the patch is written, or already satisfied.
    Nothing,
    /// The operator reports an outcome in `status.orders`.
    Outcome {
        /// The request's short name.
        request: &'static str,
        /// The annotation's value.
        value: String,
    },
    /// These nodes are neither primary nor synchronous.
    Fenced {
        /// The newly fenced nodes.
        nodes: Vec<String>,
        /// The annotation's value, in case the operator reports an outcome for it.
        value: String,
    },
    /// These pods have been recreated and their nodes are healthy.
    Restarted {
        /// The annotation's value.
        value: String,
    },
    /// The operator reports the cluster as paused (`true`) or not (`false`).
    Paused(bool),
    /// Every node has stopped (`true`), or writes are accepted again (`false`).
    Hibernated(bool),
}

impl Goal {
    /// Whether the request is executed once, as opposed to a state that persists.
    #[must_use]
    pub fn is_one_time(&self) -> bool {
        matches!(self, Self::Outcome { .. } | Self::Restarted { .. })
    }

    pub(super) fn outcome(annotation: &'static str, value: &str) -> Self {
        Self::Outcome {
            request: short(annotation),
            value: value.to_owned(),
        }
    }
}

/// Progress toward a [`Goal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Still in progress, with the latest status message.
    Pending(String),
    /// Finished with this outcome.
    Finished(OutcomeDocument),
}

impl Progress {
    /// An outcome that the plugin has inferred from the status.
    pub(crate) fn inferred(outcome: OrderOutcome, reason: &str) -> Self {
        Self::Finished(OutcomeDocument {
            outcome,
            reason: reason.to_owned(),
            time: None,
            options: Vec::new(),
        })
    }
}

/// Evaluates `goal` against the cluster's status. `before` holds the outcomes that existed when the
/// request was submitted; they are ignored even if their value matches.
#[must_use]
pub fn progress(goal: &Goal, before: &[OrderStatus], cluster: &StandbyCluster) -> Progress {
    let empty = StandbyClusterStatus::default();
    let status = cluster.status.as_ref().unwrap_or(&empty);
    match goal {
        Goal::Nothing => done("nothing to do"),
        Goal::Outcome { request, value } => reported_progress(request, value, before, status)
            .unwrap_or_else(|| Progress::Pending(phase(status))),
        Goal::Restarted { value } => {
            let request = short(names::ANNOTATION_RESTART);
            match reported_progress(request, value, before, status) {
                // `Void` also counts: the old pods may have been gone before the operator saw the
                // request.
                Some(Progress::Finished(finished)) if finished.outcome != OrderOutcome::Refused => {
                    match unhealthy_restarted_node(value, status) {
                        Some(node) => Progress::Pending(node),
                        None => done("the new pods are healthy"),
                    }
                }
                Some(progress) => progress,
                None => Progress::Pending(phase(status)),
            }
        }
        Goal::Fenced { nodes, value } => {
            let request = short(names::ANNOTATION_FENCE);
            match reported_progress(request, value, before, status) {
                Some(Progress::Finished(finished)) => Progress::Finished(finished),
                _ if have_no_role(nodes, status) => done("no fenced node has a role"),
                other => match fenced_primary_message(status) {
                    Some(why) => done(why),
                    None => other.unwrap_or_else(|| Progress::Pending(phase(status))),
                },
            }
        }
        Goal::Paused(on) => {
            let paused =
                reason(status, names::CONDITION_RECONCILING) == Some(ConditionReason::Paused);
            match (paused, *on) {
                (true, true) => done("the cluster is paused"),
                (false, false) => done("the cluster is no longer paused"),
                _ => Progress::Pending(phase(status)),
            }
        }
        Goal::Hibernated(on) => {
            let observed = status.observed_generation == cluster.metadata.generation;
            let available = true_condition(status, names::CONDITION_AVAILABLE).is_some();
            let follows = status
                .mirror
                .as_ref()
                .is_some_and(|mirror| mirror.lag_ms.is_some());
            let serves_reads = replica_status(cluster).is_some()
                && true_condition(status, names::CONDITION_READY).is_some();
            let refusal = true_condition(status, names::CONDITION_STALLED)
                .filter(|stalled| stalled.message.contains(HIBERNATION_REFUSED));
            match *on {
                true if observed && let Some(refusal) = refusal => {
                    Progress::inferred(OrderOutcome::Refused, &refusal.message)
                }
                true if observed && status.replicas == 0 => done("all nodes are stopped"),
                false if observed && available => done("the cluster accepts writes"),
                false if observed && follows => done("the cluster follows its source"),
                false if observed && serves_reads => done("the replica cluster serves reads"),
                _ => Progress::Pending(phase(status)),
            }
        }
    }
}

fn reported_progress(
    request: &str,
    value: &str,
    before: &[OrderStatus],
    status: &StandbyClusterStatus,
) -> Option<Progress> {
    let recorded = status.orders.iter().find(|recorded| {
        recorded.order == request
            && matches_value(&recorded.value, value)
            && !before.contains(recorded)
    })?;
    if recorded.outcome == OrderOutcome::Accepted {
        return Some(Progress::Pending(recorded.reason.clone()));
    }
    Some(Progress::Finished(OutcomeDocument {
        outcome: recorded.outcome,
        reason: recorded.reason.clone(),
        time: Some(recorded.time.0),
        options: Vec::new(),
    }))
}

/// Describes the first node of a restart request (`<pod>@<uid>,…`) that is not healthy yet.
fn unhealthy_restarted_node(value: &str, status: &StandbyClusterStatus) -> Option<String> {
    let restarted: Vec<&str> = value
        .split(',')
        .filter_map(|entry| Some(entry.split_once('@')?.0))
        .collect();
    let mut members = members(status);
    if let Some(node) =
        members.find(|member| !member.serving && restarted.contains(&member.name.as_str()))
    {
        return Some(format!("{}: {}", node.name, node.reason));
    }
    let mut nodes = status.nodes.iter();
    let node = nodes.find(|node| !node.healthy && restarted.contains(&node.name.as_str()))?;
    Some(format!("{}: {}", node.name, node.reason))
}

fn have_no_role(nodes: &[String], status: &StandbyClusterStatus) -> bool {
    let primary = status.primary.as_ref();
    !primary.is_some_and(|name| nodes.contains(name))
        && !status.synchronous.iter().any(|name| nodes.contains(name))
}

/// The operator's message if the fenced primary has stepped down without a successor.
fn fenced_primary_message(status: &StandbyClusterStatus) -> Option<&str> {
    let stalled = true_condition(status, names::CONDITION_STALLED)?;
    let is_fenced = stalled.reason.parse() == Ok(Phase::PrimaryFenced);
    is_fenced.then_some(stalled.message.as_str())
}

fn phase(status: &StandbyClusterStatus) -> String {
    let phase = status.phase.as_deref().unwrap_or("no status yet");
    match status.why.as_deref() {
        Some(why) if !why.is_empty() => format!("{phase} ({why})"),
        _ => phase.to_owned(),
    }
}

fn done(reason: &str) -> Progress {
    Progress::inferred(OrderOutcome::Done, reason)
}
