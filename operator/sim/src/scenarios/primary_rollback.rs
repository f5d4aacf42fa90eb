//! The primary's volume is rolled back and the node is promoted again, because the new leader has
//! no history and no other node reports within its grace period. Then the standby resumes. It must
//! refuse to truncate committed entries, report that, and be promoted (V6, V11).

use super::{Cast, until};
use crate::time::SECOND;
use crate::world::World;

pub(super) fn play(world: &mut World, cast: &Cast) {
    let Some(process) = world.proc(cast.primary) else {
        return;
    };
    let (volume, old) = (process.volume, process.node.clone());
    let copy = world.volumes[volume].durable.clone();
    world.run_until(world.now + 3 * SECOND);
    // Only the standby's commit index reveals the rollback. With `Available` durability the primary
    // would continue alone instead.
    let known = world
        .proc(cast.standby)
        .is_some_and(|standby| copy.log.last().index < standby.replica.commit());
    let epoch = world.api.newest().map(|view| view.epoch);
    let same_view = epoch.is_some() && copy.view.as_ref().map(|view| view.epoch) == epoch;
    let same_cast = world.leader() == Some(cast.primary) && world.standby() == Some(cast.standby);
    if !known || !same_view || !same_cast || world.profile.available {
        return;
    }
    world.stop(cast.standby, true);
    for other in &cast.others {
        world.stop(*other, true);
    }
    for which in 0..world.operators.len() {
        world.operator_dies(which, Some(SECOND));
    }
    world.put_back(cast.primary, copy);
    let leads_again = until(world, 90 * SECOND, |world| {
        let view = world.api.newest();
        let leader = world.leader().and_then(|proc| world.proc(proc));
        view.zip(leader).is_some_and(|(view, leader)| {
            view.primary == old && Some(view.epoch) != epoch && leader.replica.epoch() == view.epoch
        })
    });
    if !leads_again {
        return;
    }
    world.stop(cast.standby, false);
    until(world, 30 * SECOND, |world| {
        let view = world.api.newest();
        view.is_some_and(|view| view.primary != old)
    });
}
