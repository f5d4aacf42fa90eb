//! `status.replicaGroups` and the `GroupsInSync` condition.

use std::cmp::Reverse;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::reasons::{ConditionReason, GroupReason};
use standby_api::{GroupNodeStatus, GroupStatus, Promotion, names};

use super::fields::truncate_text;
use super::inputs::Inputs;
use super::problem::State;
use crate::model::{GroupName, saturating_i32, saturating_i64};
use crate::plan::{GroupPlan, Member};

/// The groups that have a row, once each: a name can be both in the spec and being removed.
fn listed(inputs: Inputs<'_>) -> Vec<&GroupPlan> {
    let mut groups: Vec<&GroupPlan> = Vec::new();
    for group in &inputs.plan.groups {
        if group.name != GroupName::Own && groups.iter().all(|other| other.name != group.name) {
            groups.push(group);
        }
    }
    groups.truncate(names::GROUP_ROWS_MAX);
    groups
}

pub(super) fn rows(inputs: Inputs<'_>) -> Vec<GroupStatus> {
    let groups = listed(inputs).into_iter();
    groups.map(|group| row(inputs, group)).collect()
}

pub(super) fn row(inputs: Inputs<'_>, group: &GroupPlan) -> GroupStatus {
    let members = group.members.iter().take(names::GROUP_ROWS_MAX);
    let nodes: Vec<GroupNodeStatus> = members.map(|member| node_row(inputs, member)).collect();
    let serving = nodes.iter().filter(|node| node.serving).count();
    // With an empty Service, the lag of the stopped nodes is still worth knowing.
    let counted = || nodes.iter().filter(|node| node.serving || serving == 0);
    GroupStatus {
        name: group.name.in_spec().unwrap_or_default().to_owned(),
        promotion: if group.never_promoted {
            Promotion::Never
        } else {
            Promotion::Candidate
        },
        instances: saturating_i32(group.instances),
        ready_instances: saturating_i32(serving),
        in_sync: group.state == GroupReason::InSync,
        reason: group.state.as_str().to_owned(),
        message: truncate_text(&group.why),
        lag_ms: counted().filter_map(|node| node.lag_ms).max(),
        lag_bytes: counted().filter_map(|node| node.lag_bytes).max(),
        nodes,
    }
}

fn node_row(inputs: Inputs<'_>, member: &Member) -> GroupNodeStatus {
    let pod = inputs.observation.any_pod(&member.name);
    GroupNodeStatus {
        name: member.name.clone(),
        host: pod.and_then(|pod| pod.host.clone()),
        zone: pod.and_then(|pod| pod.zone.clone()),
        reachable: member.reachable,
        serving: member.serving,
        source: member.source.clone(),
        applied_index: member.applied.map(|index| saturating_i64(index.0)),
        lag_ms: member.lag.map(|lag| saturating_i64(lag.as_millis())),
        lag_bytes: member.lag_bytes.map(saturating_i64),
        time: Some(Time(inputs.moment.wall)),
        reason: truncate_text(&member.why),
    }
}

/// `GroupsInSync`, if the cluster has groups. Its reason is that of the worst one, which comes first.
pub(super) fn state(inputs: Inputs<'_>) -> Option<State> {
    let mut groups = listed(inputs);
    groups.sort_by_key(|group| Reverse(group.state));
    let worst = groups.first()?.state;
    let behind = groups
        .iter()
        .filter(|group| group.state != GroupReason::InSync);
    let behind = behind.map(|group| format!("{}: {}", group.name, group.why));
    Some(match inputs.tracker.refusals.of_groups() {
        Some(refusal) => State::fails(ConditionReason::ObjectRefused, &refusal.message),
        None if worst == GroupReason::InSync => {
            State::holds(worst.into(), "every group is caught up")
        }
        None => State::fails(worst.into(), Vec::from_iter(behind).join("; ")),
    })
}
