//! A fenced primary steps down while no standby can take over. Then a node outside the complete set
//! returns, and the administrator approves its promotion. The scenario first makes sure that this
//! node has every acknowledged write, which the operator cannot know.

use standby_api::names;
use standby_operator_core::plan::Phase;

use super::{Cast, until};
use crate::time::SECOND;
use crate::world::{ProcRef, World};

pub(super) fn play(world: &mut World, cast: &Cast) {
    let third = cast.others[0];
    world.clients.stopped = true;
    let whole = until(world, 10 * SECOND, |world| lacks_nothing(world, third));
    if !whole {
        return;
    }
    let (Some(primary), Some(heir)) = (name_of(world, cast.primary), name_of(world, third)) else {
        return;
    };
    world.stop(cast.standby, true);
    for other in &cast.others {
        world.stop(*other, true);
    }
    world.tell_fault("order: fence");
    world.annotate(names::ANNOTATION_FENCE, &primary);
    let gave_up = until(world, 45 * SECOND, |world| {
        world.phase() == Some(Phase::PrimaryFenced)
    });
    if !gave_up || !lacks_nothing(world, third) {
        return;
    }
    world.stop(third, false);
    world.run_until(world.now + SECOND);
    consent(world, &heir);
    until(world, 20 * SECOND, |world| {
        let view = world.api.newest();
        view.is_some_and(|view| view.primary.name == heir)
    });
    world.withdraw(names::ANNOTATION_ACCEPT_DATA_LOSS);
}

fn name_of(world: &World, proc: ProcRef) -> Option<String> {
    Some(world.proc(proc)?.node.name.clone())
}

/// Whether `proc` has durably stored every entry of every log. Unacknowledged entries count too,
/// because the paused nodes could still acknowledge them later.
fn lacks_nothing(world: &World, proc: ProcRef) -> bool {
    let Some(process) = world.proc(proc) else {
        return false;
    };
    let everywhere = world.running().map(|(_, process)| process.log.last());
    let durable = world.volumes[process.volume].durable.log.last();
    durable.index >= world.history.last() && everywhere.max() == Some(durable)
}

fn consent(world: &mut World, heir: &str) {
    let Some(epoch) = world.api.newest().map(|view| view.epoch.0) else {
        return;
    };
    let highest = world
        .running()
        .map(|(_, process)| process.log.last().index.0);
    let highest = highest.max().unwrap_or_default();
    let consent = serde_json::json!({
        "cluster": "apps/db", "epoch": epoch, "node": heir, "losesUpTo": highest + 10,
        "by": "people", "why": "the other nodes are permanently lost",
    });
    world.tell_fault("order: accept data loss");
    world.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &consent.to_string());
}
