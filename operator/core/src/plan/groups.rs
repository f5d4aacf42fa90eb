//! Plans replica groups.
//!
//! Nodes that never take over are absent from the observation that the rest of the planner reads,
//! so nothing there can wait for them or promote them (V12). Each such group is planned on an
//! observation of its own.

mod pods;
mod rollout;

use std::collections::BTreeSet;

use standby_api::reasons::{EventReason, GroupReason, Phase};
use standby_core::Micros;

use super::output::GroupPlan;
use super::planner::Planner;
use crate::limits;
use crate::model::{Action, GroupFacts, GroupName, NodeFacts, Observation};
use crate::rules::Context;
use crate::rules::groups::{self, Member};

impl GroupPlan {
    /// A plan whose state is that of the worst member.
    fn new(group: &GroupFacts, members: Vec<Member>) -> Self {
        let worst = members.iter().rev().max_by_key(|member| member.state);
        let (state, why) = match worst {
            _ if group.members.is_empty() => {
                (GroupReason::Removing, "it is being removed".to_owned())
            }
            Some(worst) if worst.state != GroupReason::InSync => {
                (worst.state, format!("{}: {}", worst.name, worst.why))
            }
            _ => (GroupReason::InSync, "every node is caught up".to_owned()),
        };
        Self {
            name: group.name.clone(),
            never_promoted: group.never_promoted,
            instances: group.members.len(),
            min_available: (group.never_promoted && group.members.len() > 1)
                .then(|| members.len() - 1),
            members,
            state,
            why,
        }
    }
}

impl Planner<'_> {
    /// Plans every group.
    pub(super) fn plan_groups(&mut self) {
        let observation = self.ctx.observation;
        // A group's nodes would serve their old data, or start under an ID that the cluster does not keep.
        let start = &self.situation.start;
        let may_change_id =
            start.needs_new_volumes() && observation.cluster.id.0 != observation.cluster.start.uid;
        if self.situation.phase == Phase::Deleting || start.is_undecided() || may_change_id {
            return;
        }
        let removed = removed_groups(observation);
        for group in observation.cluster.groups.iter().chain(&removed) {
            let mut planned = if group.never_promoted {
                self.plan_replicas(group)
            } else {
                GroupPlan::new(group, groups::candidates(self.ctx, &group.members))
            };
            if observation.cluster.hibernated {
                planned.state = GroupReason::Hibernated;
                "spec.hibernated is true".clone_into(&mut planned.why);
            }
            self.plan.groups.push(planned);
            self.plan.poll(limits::GROUP_REPLAN_MS);
        }
    }

    fn plan_replicas(&mut self, group: &GroupFacts) -> GroupPlan {
        let whole = self.ctx.observation;
        let observation = whole.of_group(group);
        let ctx = Context::new(&observation, self.ctx.tracker, self.ctx.now);
        let mut planned = GroupPlan::new(group, groups::replicas(ctx));
        let blocker = creation_blocker(whole, group);
        if groups::is_partitioned(ctx) && !group.members.is_empty() {
            planned.state = GroupReason::Unreachable;
            "the operator reaches none of its nodes; their endpoints, pods and volumes are kept"
                .clone_into(&mut planned.why);
        } else if let Some(why) = blocker.clone().filter(|_| observation.nodes.is_empty()) {
            (planned.state, planned.why) = (GroupReason::WaitingForFeed, why);
        }

        let mut steps = Planner::new(ctx, self.situation);
        steps.plan_group_pods(&planned, whole, blocker.as_deref());
        steps.warn_about_compatibility();
        steps.warn_about_group(&planned);
        let mut plan = steps.plan;
        // The size of a new volume also depends on volumes that the group's observation lacks.
        for planned in &mut plan.actions {
            if let Action::CreatePvc { bytes, .. } = &mut planned.action {
                *bytes = whole.new_volume_bytes(&group.desired, None);
            }
        }
        // A member leaves the Service before its pod is deleted. If the last dry run was refused,
        // the pod will probably stay again, so the member keeps serving.
        let is_refused = |uid: &str| ctx.tracker.refusals.group_check(uid).is_some();
        if !whole.cluster.requests.paused {
            for member in &mut planned.members {
                member.serving &= !plan.actions.iter().any(|planned| {
                    matches!(&planned.action, Action::DeletePod { node, .. } if *node == member.name)
                        && !planned.action.checked_uid().is_some_and(is_refused)
                });
            }
        }
        self.plan.absorb(plan);
        planned
    }

    fn warn_about_group(&mut self, group: &GroupPlan) {
        // Whether a silent member is dead shows only in the others' later reports.
        let is_partitioned = group.state == GroupReason::Unreachable;
        if !is_partitioned
            && group
                .members
                .iter()
                .any(|member| member.serving && !member.reachable)
        {
            self.plan.poll(limits::MEMBER_SILENT_POLL_MS);
        }
        let is_cut_off = is_partitioned || group.state == GroupReason::Disconnected;
        // A new node is disconnected for a moment, until its sources open their feed ports.
        let limit = Micros::from_millis(limits::MEMBER_LAG_MAX_MS);
        let is_behind = |member: &Member| member.lag.is_some_and(|lag| lag > limit);
        let is_lasting = is_cut_off && group.members.iter().any(is_behind);
        let is_running = !self.ctx.observation.cluster.hibernated;
        if is_running && (is_lasting || group.state == GroupReason::Diverged) {
            let message = format!("{}: {}", group.name, group.why);
            self.plan.emit(EventReason::GroupOutOfSync, message);
        }
    }
}

/// The groups that are not in the spec, but still have a pod or a PVC that must be deleted.
fn removed_groups(observation: &Observation) -> Vec<GroupFacts> {
    let cluster = &observation.cluster;
    let is_left = |facts: &NodeFacts| {
        facts.pod.is_some() || super::pods::removable_pvc(observation, facts).is_some()
    };
    let replicas = observation.replicas.iter();
    let names: BTreeSet<GroupName> = replicas
        .filter(|(_, facts)| is_left(facts))
        .map(|(name, _)| cluster.group_name_of(name))
        .collect();
    let is_in_spec = |name: &GroupName| {
        let mut groups = cluster.groups.iter();
        groups.any(|group| group.never_promoted && group.name == *name)
    };
    let removed = names.into_iter().filter(|name| !is_in_spec(name));
    removed
        .map(|name| GroupFacts {
            name,
            never_promoted: true,
            members: Vec::new(),
            desired: cluster.desired.clone(),
        })
        .collect()
}

/// Why no volume may be created for `group` now. Its pods must not take the capacity that a new
/// cluster needs.
fn creation_blocker(observation: &Observation, group: &GroupFacts) -> Option<String> {
    // Without candidates, the group's sources are in another site.
    if observation.cluster.wanted.is_empty() {
        return None;
    }
    let is_member = |name: &String| observation.replicas.contains_key(name);
    let has_started = observation.view().is_some() && observation.last_reports().next().is_some();
    (!has_started && !group.members.iter().any(is_member))
        .then(|| "waiting for the cluster's first primary".to_owned())
}
