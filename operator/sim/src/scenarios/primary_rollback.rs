//! The primary's volume is rolled back and the node is promoted again, because the new leader has
//! no history and no other node reports within its grace period. Then the standby resumes. It must
//! refuse to truncate committed entries, report that, and be promoted (V6, V11).
//!
//! If the status has a later commit index, the rolled-back node must not be promoted at all.

use super::{Roles, until};
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::World;

pub(super) fn run(world: &mut World<impl Workload>, roles: &Roles, has_status: bool) {
    let Some(process) = world.proc(roles.primary) else {
        return;
    };
    let volume = process.volume;
    let old = process.node.clone();
    let copy = world.volumes[volume].durable.clone();
    world.run_until(world.now + 3 * SECOND);
    let kept = copy.log.last().index.0;
    if has_status {
        let is_recorded = until(world, 60 * SECOND, |world| {
            let stored = world.api.committed_status.as_ref();
            stored.is_some_and(|stored| stored.index.unsigned_abs() > kept)
        });
        if !is_recorded {
            return;
        }
    } else {
        world.api.committed_status = None;
    }
    // Only the standby's commit index reveals the rollback. With `Available` durability the primary
    // would continue alone instead.
    let standby_is_ahead = world
        .proc(roles.standby)
        .is_some_and(|standby| copy.log.last().index < standby.replica.commit());
    let epoch = world.api.newest().map(|view| view.epoch);
    let same_view = epoch.is_some() && copy.view.as_ref().map(|view| view.epoch) == epoch;
    let same_roles =
        world.primary() == Some(roles.primary) && world.standby() == Some(roles.standby);
    if !standby_is_ahead || !same_view || !same_roles || world.profile.available {
        return;
    }
    world.set_paused(roles.standby, true);
    for other in &roles.others {
        world.set_paused(*other, true);
    }
    for which in 0..world.operators.len() {
        world.kill_operator(which, Some(SECOND));
    }
    world.roll_back_and_restart(roles.primary, copy);
    let leads_again = until(world, 90 * SECOND, |world| {
        let view = world.api.newest();
        let primary_proc = world.primary().and_then(|proc| world.proc(proc));
        view.zip(primary_proc).is_some_and(|(view, primary_proc)| {
            view.primary == old
                && Some(view.epoch) != epoch
                && primary_proc.replica.epoch() == view.epoch
        })
    });
    assert!(
        !(has_status && leads_again),
        "a node below the commit index of the status was promoted"
    );
    if !leads_again {
        return;
    }
    world.set_paused(roles.standby, false);
    until(world, 30 * SECOND, |world| {
        let view = world.api.newest();
        view.is_some_and(|view| view.primary != old)
    });
}
