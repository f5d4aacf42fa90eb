//! The API server is restored to a view from the middle of a failover. A new leader reads that view
//! and first reaches the old primary, which was paused throughout. The view's primary is down, and
//! the nodes that adopted a later view report only a moment later (V10).

use standby_api::reasons::Phase;

use super::{Roles, until};
use crate::report::FaultKind;
use crate::time::{MS, SECOND};
use crate::workload::Workload;
use crate::world::{ProcRef, World};

pub(super) fn run(world: &mut World<impl Workload>, roles: &Roles) {
    world.set_paused(roles.primary, true);
    let Some(old) = world
        .proc(roles.primary)
        .map(|process| process.node.clone())
    else {
        return;
    };
    let midway = until(world, 60 * SECOND, |world| {
        let view = world.api.newest();
        view.is_some_and(|view| {
            view.primary != old && !view.can_acknowledge() && view.complete.contains(&old)
        })
    });
    if !midway || world.primary() != Some(roles.standby) {
        return;
    }
    let backup = world.api.objects.clone();
    if !until(world, 20 * SECOND, |world| {
        failover_is_complete(world, roles)
    }) {
        return;
    }
    for which in 0..world.operators.len() {
        world.kill_operator(which, Some(SECOND));
    }
    world.record_fault(FaultKind::ApiRestored);
    world.api.restore(&backup, false, false);
    world.objects_changed();
    for other in &roles.others {
        world.set_paused(*other, true);
    }
    if !until(world, 15 * SECOND, |world| {
        world.leading_operator().is_some()
    }) {
        return;
    }
    restart_primary_then_resume_replicas(world, roles);
    until(world, 30 * SECOND, |world| {
        world.phase() == Some(Phase::Healthy)
    });
}

/// Crashes the new primary as the leader takes over, restarts it, and then resumes the replicas.
fn restart_primary_then_resume_replicas(world: &mut World<impl Workload>, roles: &Roles) {
    let Some(volume) = world.proc(roles.standby).map(|process| process.volume) else {
        return;
    };
    world.record_fault(FaultKind::Crash);
    world.terminate_process(roles.standby, "crashed");
    world.start_soon(volume);
    world.set_paused(roles.primary, false);
    until(world, 3 * SECOND, |world| {
        world.phase() == Some(Phase::Confirming)
    });
    // Slow down the operator's uncached reads so that reports arrive during them.
    world.api.slow = SECOND;
    until(world, 3 * SECOND, |world| {
        let mut running = world.running();
        running.any(|(_, process)| process.volume == volume)
    });
    let after = world.rng.between(10 * MS, 700 * MS);
    world.run_until(world.now + after);
    for other in &roles.others {
        world.set_paused(*other, false);
    }
}

/// Whether the failover is complete and every node but the old primary has adopted the last view.
fn failover_is_complete(world: &World<impl Workload>, roles: &Roles) -> bool {
    let Some(view) = world.api.newest() else {
        return false;
    };
    let adopted = |proc: &ProcRef| {
        let process = world.proc(*proc)?;
        let view = world.volumes[process.volume].durable.view.as_ref()?;
        Some(view.epoch)
    };
    let mut all = roles.others.iter().chain([&roles.standby]);
    view.can_acknowledge() && all.all(|proc| adopted(proc) == Some(view.epoch))
}
