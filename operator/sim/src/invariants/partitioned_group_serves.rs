//! A group that never takes over stays in its Service while it is partitioned from the home.

use standby_api::reasons::GroupReason;
use standby_operator_core::model::Action;
use standby_operator_core::reconciler::Round;

use super::Invariant;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::World;

/// Called when a group is partitioned. Its members must stay in the Service if all was well until
/// now; otherwise an operator may have reason to think that one is down.
pub fn arm(world: &mut World<impl Workload>, group: usize) {
    let members = healthy_members(world, group).unwrap_or_default();
    let pods = &world.api.objects.pods;
    let with_uid = |name: String| Some((name.clone(), pods.get(&name)?.uid.clone()));
    world.groups[group].must_serve = members.into_iter().filter_map(with_uid).collect();
}

fn healthy_members(world: &World<impl Workload>, group: usize) -> Option<Vec<String>> {
    let plan = world.group_plan(group)?;
    let leader = world.leading_operator()?;
    let actor = world.operators[leader].actor.as_ref()?;
    let now = world.operator_now(leader);
    let in_status = |name: &String| {
        let mut rows = world.api.group_status.iter().flat_map(|row| &row.nodes);
        rows.any(|row| row.name == *name && row.serving)
    };
    let is_well = |name: &String| {
        let heard = actor.last_report(name).map(|report| now.since(report.at));
        // After a restart, the kubelet may not have reported the new container yet.
        let pod = world.api.objects.pods.get(name);
        let runs = pod.is_some_and(|pod| !pod.container.exited);
        heard.is_some_and(|silent| silent.0 < SECOND) && runs && in_status(name)
    };
    let agree = world.operators.iter().all(|operator| {
        operator.has_pods(&world.api.objects.pods) && operator.leading == (operator.which == leader)
    });
    let names: Vec<String> = plan
        .members
        .iter()
        .map(|member| member.name.clone())
        .collect();
    let healthy = plan.never_promoted
        && plan.state == GroupReason::InSync
        && plan.members.iter().all(|member| member.serving)
        && names.iter().all(is_well)
        && world.members(group).count() == names.len();
    (healthy && agree).then_some(names)
}

/// Checked for every plan.
pub fn check(world: &mut World<impl Workload>, Round { observation, plan }: &Round) {
    for group in 0..world.groups.len() {
        if !world.net.is_cut_off(group) {
            world.groups[group].must_serve.clear();
        }
        // Only the administrator's requests and faults take a member out.
        let in_storm = world.faults.active;
        world.groups[group].must_serve.retain(|name, uid| {
            let facts = observation.replicas.get(name);
            let pod = facts.and_then(|facts| facts.pod.as_ref());
            let is_deleted = plan.actions.iter().any(
                |planned| matches!(&planned.action, Action::DeletePod { node, .. } if node == name),
            );
            // A restart that a pause held back can begin after the storm, in the moment before the
            // operator notices the partition.
            let is_restarted = observation.cluster.requests.restarts(name, uid)
                && facts.is_some_and(|facts| facts.live().is_some());
            let mut groups = observation.cluster.groups.iter();
            pod.is_some_and(|pod| pod.uid == *uid && pod.deleting_since.is_none())
                && groups.any(|group| group.members.contains(name))
                && !observation.cluster.requests.fences(name)
                && !(is_deleted && (in_storm || is_restarted))
        });
        let members = plan.groups.iter().flat_map(|group| &group.members);
        let must_serve = &world.groups[group].must_serve;
        let mut removed =
            members.filter(|member| !member.serving && must_serve.contains_key(&member.name));
        if let Some(member) = removed.next() {
            let text = format!("a partitioned member leaves its Service: {member:?}");
            world.violated(Invariant::PartitionedGroupServes, text);
        }
    }
}
