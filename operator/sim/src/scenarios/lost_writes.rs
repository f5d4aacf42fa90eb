//! All candidates' volumes are lost but that of a replica which lags, and the administrator approves its
//! promotion. Clients have seen the writes that it lacks, and groups keep them.

use standby_api::names;

use super::approved_data_loss::{approve_data_loss, name_of};
use super::{Roles, until};
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::{ProcRef, World};

/// The approval names an epoch, so it is repeated in case the operator has recorded another.
const APPROVALS_MAX: usize = 12;

pub(super) fn run<W: Workload>(world: &mut World<W>, roles: &Roles) {
    let replica = roles.others[0];
    let (Some(process), Some(successor)) = (world.proc(replica), name_of(world, replica)) else {
        return;
    };
    let at = process.volume;
    let copy = world.volumes[at].durable.clone();
    let kept = copy.log.last();
    let lag = world.rng.between(SECOND, 5 * SECOND);
    world.run_until(world.now + lag);
    let view = world.api.newest();
    let same_view = view.map(|view| view.epoch) == copy.view.as_ref().map(|view| view.epoch);
    let committed = world.history.epoch_at(kept.index) == Some(kept.epoch);
    if !(W::SURVIVES_DATA_LOSS && same_view && committed && Roles::find(world).is_some()) {
        return;
    }
    let highest = world
        .running()
        .map(|(_, process)| process.log.last().index.0);
    let highest = highest.max().unwrap_or_default();
    let running: Vec<(ProcRef, usize)> = world
        .running()
        .map(|(proc, process)| (proc, process.volume))
        .collect();
    for (proc, volume) in running {
        let is_lost = volume != at && !world.is_never_promoted(proc);
        world.terminate_process(proc, "all but one volume lost");
        if is_lost {
            world.report.volumes_lost += 1;
            world.replace_volume(volume);
        }
    }
    world.volumes[at].durable = copy;
    world.history.forget_after(kept.index);
    W::on_writes_lost(world, kept.index);
    for _ in 0..APPROVALS_MAX {
        let promoted = until(world, 10 * SECOND, |world| {
            let view = world.api.newest();
            view.is_some_and(|view| view.primary.name == successor)
        });
        if promoted {
            break;
        }
        approve_data_loss(world, &successor, highest);
    }
    world.withdraw(names::ANNOTATION_ACCEPT_DATA_LOSS);
}
