//! The result of planning.

use std::collections::BTreeMap;
use std::fmt;

use standby_api::reasons::{ConditionReason, EventReason, GroupReason, Phase};
use standby_core::{Micros, NodeId, View};

use super::options::ManualOption;
use super::requests::RequestVerdict;
use crate::limits;
use crate::model::{
    Action, Aspect, Deferred, Event, GroupName, PlannedAction, Precondition, Problem, SlowNode,
    Start, StartVerdict,
};
use crate::rules::candidates::CandidateVerdict;
use crate::rules::groups::Member;
use crate::rules::rollout::RolloutStep;

/// What to do about one cluster, and why.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The cluster's phase.
    pub phase: Phase,
    /// Why the cluster is in this phase.
    pub why: String,
    /// What the cluster starts from.
    pub start: Start,
    /// The actions to apply, in order. Once a view is recorded, the remaining actions are obsolete
    /// and the cluster is planned again.
    pub actions: Vec<PlannedAction>,
    /// If the cluster is paused, the actions that would otherwise be applied.
    pub withheld: Option<Vec<PlannedAction>>,
    /// The new format level to record with the planned view.
    pub raised_level: Option<u32>,
    /// The Events to emit.
    pub events: Vec<Event>,
    /// Steps that are waiting for some condition.
    pub deferred: Vec<Deferred>,
    /// For each node, whether it could be promoted now.
    pub candidates: Vec<CandidateVerdict>,
    /// The standbys that have failed or are being replaced.
    pub leaving_standbys: Vec<NodeId>,
    /// The progress of each node that is resyncing, as a phrase that follows its name.
    pub resyncs: BTreeMap<String, String>,
    /// The nodes that are much slower than their peers.
    pub slow_nodes: Vec<SlowNode>,
    /// The outcome of each user request.
    pub requests: Vec<RequestVerdict>,
    /// What the administrator can do, if manual intervention is needed.
    pub options: Vec<ManualOption>,
    /// The next step of the rolling update.
    pub rollout: RolloutStep,
    /// What nodes have shown about their current pod spec.
    pub verdicts: Vec<(String, Verdict)>,
    /// Why the update of each node's pod waits, if it does.
    pub update_delays: BTreeMap<String, String>,
    /// The damaged nodes, and the volumes that cannot be expanded or replaced.
    pub problems: Vec<Problem>,
    /// The progress of a change of the storage class, while it advances.
    pub class_change: Option<String>,
    /// A copy is about to leave a shared host. The cluster works as it is, so a refusal of the
    /// replacement does not stall it.
    pub is_separating: bool,
    /// The number of pods that a drain must leave ready. `None` means no limit.
    pub min_available: Option<usize>,
    /// The state of each replica group. Their actions are in `actions`.
    pub groups: Vec<GroupPlan>,
    /// Reconcile again after this long even if nothing changes.
    pub requeue_after: Micros,
    /// The cluster wants to get or keep the slot for evening out the primaries.
    pub wants_rebalancing: bool,
}

/// What a node has shown about the current pod spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node is healthy with it while the cluster takes writes.
    Passed,
    /// It has failed on the node.
    Failed,
    /// That failure, in this plan or an earlier one, was not the fault of the spec.
    Excused,
}

/// The state of one replica group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPlan {
    /// The group's name.
    pub name: GroupName,
    /// Its nodes never take over.
    pub never_promoted: bool,
    /// The number of nodes in the spec. Zero while the group is being removed.
    pub instances: usize,
    /// The nodes in the spec, in ordinal order, followed by surplus ones that still run.
    pub members: Vec<Member>,
    /// Its state.
    pub state: GroupReason,
    /// Its state in a sentence.
    pub why: String,
    /// The number of pods that a drain must leave ready, if it has a budget of its own.
    pub min_available: Option<usize>,
}

impl Plan {
    pub(super) fn new(phase: Phase, why: String) -> Self {
        Self {
            phase,
            why,
            requeue_after: Micros::from_millis(limits::REPLAN_MAX_MS),
            ..Self::default()
        }
    }

    /// Whether the views and losses that are known belong to the history that the cluster serves, and
    /// nothing is left to decide or to record about its start.
    pub(crate) fn has_own_views(&self) -> bool {
        self.start.verdict == StartVerdict::Started
            || (self.start.continues_views() && self.phase != Phase::AwaitingNodes)
    }

    pub(super) fn act(&mut self, action: Action, why: impl Into<String>) {
        let why = why.into();
        self.actions.push(PlannedAction { action, why });
    }

    /// Adds an Event with the default type of `reason`.
    pub(super) fn emit(&mut self, reason: EventReason, message: impl Into<String>) {
        self.events.push(Event::new(reason, message));
    }

    /// Adds a problem of `StorageWarning`, and an Event with the same message.
    pub(super) fn warn(&mut self, event: EventReason, reason: ConditionReason, message: &str) {
        self.emit(event, message);
        self.problems.push(Aspect::Storage.problem(reason, message));
    }

    pub(super) fn defer(&mut self, what: String, why: String) {
        self.deferred.push(Deferred { what, why });
    }

    /// Appends the steps that were planned for a replica group.
    pub(super) fn absorb(&mut self, group: Self) {
        self.actions.extend(group.actions);
        self.events.extend(group.events);
        self.deferred.extend(group.deferred);
        self.update_delays.extend(group.update_delays);
        self.problems.extend(group.problems);
        self.requeue_within(group.requeue_after);
    }

    /// Requeues after `delay` at the latest.
    pub(super) fn requeue_within(&mut self, delay: Micros) {
        let delay = delay.max(Micros::from_millis(limits::REPLAN_MIN_MS));
        self.requeue_after = self.requeue_after.min(delay);
    }

    /// Like [`Self::requeue_within`], for one of the [`limits`].
    pub(super) fn poll(&mut self, interval_ms: u64) {
        self.requeue_within(Micros::from_millis(interval_ms));
    }

    /// Returns whether `elapsed` has reached `limit`. If it has not, requeues for the time when it
    /// will.
    pub(super) fn wait_for(&mut self, elapsed: Micros, limit: Micros) -> bool {
        if elapsed < limit {
            self.requeue_within(limit.since(elapsed));
        }
        elapsed >= limit
    }

    pub(super) fn deletes_a_pod(&self) -> bool {
        self.actions
            .iter()
            .any(|planned| matches!(planned.action, Action::DeletePod { .. }))
    }

    pub(super) fn deletes_pvc(&self, name: &str) -> bool {
        self.actions.iter().any(
            |planned| matches!(&planned.action, Action::DeletePvc { node, .. } if node == name),
        )
    }

    pub(crate) fn expands(&self, name: &str) -> bool {
        self.actions.iter().any(
            |planned| matches!(&planned.action, Action::ExpandPvc { node, .. } if node == name),
        )
    }

    /// The nodes that have shown `verdict`.
    pub fn nodes_with(&self, verdict: Verdict) -> impl Iterator<Item = &String> {
        let all = self.verdicts.iter();
        all.filter_map(move |(node, found)| (*found == verdict).then_some(node))
    }

    /// The plan for the nodes of a replica cluster, which form a group without a name.
    #[must_use]
    pub fn own_group(&self) -> Option<&GroupPlan> {
        let mut groups = self.groups.iter();
        groups.find(|group| group.name == GroupName::Own && group.instances > 0)
    }

    /// The view to record, if any.
    #[must_use]
    pub fn view_to_record(&self) -> Option<(&View, &Precondition)> {
        self.actions
            .iter()
            .find_map(|planned| match &planned.action {
                Action::RecordView { next, precondition } => Some((next, precondition)),
                _ => None,
            })
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.phase, self.why)?;
        for PlannedAction { action, why } in &self.actions {
            writeln!(f, "- {action}\n    because {why}")?;
        }
        for event in &self.events {
            writeln!(f, "! {} {}: {}", event.kind, event.reason, event.message)?;
        }
        for PlannedAction { action, why } in self.withheld.iter().flatten() {
            writeln!(f, "(withheld) {action}\n    because {why}")?;
        }
        for Deferred { what, why } in &self.deferred {
            writeln!(f, "(later) {what}\n    because {why}")?;
        }
        for request in &self.requests {
            let name = &request.name;
            let value = &request.value;
            writeln!(
                f,
                "> {name} {value}: {:?}: {}",
                request.outcome, request.reason
            )?;
        }
        for option in &self.options {
            let node = option.node.as_deref().unwrap_or("-");
            writeln!(f, "? {} {node}: {}", option.action.as_str(), option.cost)?;
        }
        for group in &self.groups {
            writeln!(f, "{}: {}: {}", group.name, group.state, group.why)?;
        }
        for verdict in &self.candidates {
            let mark = if verdict.promotable { "+" } else { "-" };
            writeln!(f, "{mark} {}: {}", verdict.name, verdict.why)?;
        }
        Ok(())
    }
}
