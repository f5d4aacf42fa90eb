//! The API server and all operators are down. Writes must continue in the current view (V9).

use crate::invariants::writes_survive_outage;
use crate::report::FaultKind;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::World;

pub(super) fn run(world: &mut World<impl Workload>) {
    let Some(view) = world.api.newest().cloned() else {
        return;
    };
    world.record_fault(FaultKind::ControlPlaneOutage);
    for which in 0..world.operators.len() {
        world.kill_operator(which, None);
    }
    world.api.up = false;
    world.api.hung = world.rng.permille(500);
    let end = world.now + world.rng.between(20 * SECOND, 90 * SECOND);
    while world.now < end {
        let written = world.report.acknowledged;
        world.run_until(world.now + writes_survive_outage::SPAN);
        writes_survive_outage::check(world, &view, written);
    }
}
