//! The primary's host dies, and then every host of a candidate. An operator survives beside a group
//! that never takes over. It must promote none of its nodes (V12), and keep them in their Service.

use crate::invariants::Invariant;
use crate::report::FaultKind;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::{Event, World};

/// The operator replica that moves to the group's location.
const SURVIVOR: usize = 1;

pub(super) fn run(world: &mut World<impl Workload>, group: usize) {
    let Some(primary) = world.primary().and_then(|proc| world.proc(proc)) else {
        return;
    };
    let primary_host = primary.host;
    let home = world.operators[SURVIVOR].host;
    move_operator(world, world.profile.groups[group].hosts.start);
    world.record_fault(FaultKind::HostFailure);
    world.power_off(primary_host);
    let delay = world.rng.below(15 * SECOND);
    world.run_until(world.now + delay);

    world.record_fault(FaultKind::HomeFailure);
    for host in 0..world.profile.hosts {
        let at = world.profile.group_at(host);
        if at.is_none_or(|at| !world.profile.groups[at].never_promoted) {
            world.power_off(host);
        }
    }
    world.run_until(world.now + 45 * SECOND);
    let first = world.members(group).map(|(proc, _)| proc).next();
    if let Some(proc) = first {
        world.record_fault(FaultKind::Crash);
        world.terminate_process(proc, "crashed while the home is down");
    }
    world.run_until(world.now + 45 * SECOND);

    let plan = world.group_plan(group);
    if !plan.is_some_and(|plan| plan.members.iter().all(|member| member.serving)) {
        let text = format!("members left their Service while the home is down: {plan:?}");
        world.violated(Invariant::PartitionedGroupServes, text);
    }
    move_operator(world, home);
}

fn move_operator(world: &mut World<impl Workload>, host: usize) {
    world.kill_operator(SURVIVOR, None);
    world.operators[SURVIVOR].host = host;
    world.schedule(SECOND, Event::OperatorStarts(SURVIVOR));
}
