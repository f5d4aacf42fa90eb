//! A group is partitioned for longer than its hosts stay ready. Meanwhile its members restart, and
//! the home gets a new leader, fails over, recovers a lost view (V10) and replaces all of its pods.
//! The group must stay in its Service, and none of this may wait for it.

use standby_api::names;

use crate::invariants::healed::{self, Scope};
use crate::report::FaultKind;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::{ProcRef, World};

pub(super) fn run(world: &mut World<impl Workload>, group: usize) {
    let end = world.now + 70 * SECOND;
    world.partition_group(group);
    world.run_until(world.now + 50 * SECOND);
    let members: Vec<ProcRef> = world.members(group).map(|(proc, _)| proc).collect();
    for proc in members.into_iter().chain(world.primary()) {
        world.record_fault(FaultKind::Crash);
        world.terminate_process(proc, "crashed during the partition");
    }
    if let Some(which) = world.leading_operator() {
        world.kill_operator(which, Some(SECOND));
    }
    healed::await_healing(world, Scope::Home);

    world.record_fault(FaultKind::ViewDeleted);
    let objects = world.api.objects.clone();
    world.api.restore(&objects, true, false);
    world.objects_changed();
    super::until(world, 60 * SECOND, |world| world.api.recorded().is_some());
    healed::await_healing(world, Scope::Home);

    let pods = world.api.objects.pods.iter();
    let request: Vec<String> = pods
        .map(|(name, pod)| format!("{name}@{}", pod.uid))
        .collect();
    world.record_fault(FaultKind::RestartRequest);
    world.annotate(names::ANNOTATION_RESTART, &request.join(","));
    world.run_until(end.max(world.now + 10 * SECOND));
    healed::await_healing(world, Scope::Home);
}
