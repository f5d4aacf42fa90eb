//! A fenced primary steps down while no standby can take over. Then a node outside the complete set
//! returns, and the administrator approves its promotion. The scenario first makes sure that this
//! node has every acknowledged write, which the operator cannot know.

use standby_api::names;
use standby_api::reasons::Phase;

use super::{Roles, until};
use crate::report::FaultKind;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::{ProcRef, World};

pub(super) fn run(world: &mut World<impl Workload>, roles: &Roles) {
    let replica = roles.others[0];
    world.clients.stopped = true;
    let in_sync = until(world, 10 * SECOND, |world| has_all_entries(world, replica));
    if !in_sync {
        return;
    }
    let (Some(primary), Some(successor)) = (name_of(world, roles.primary), name_of(world, replica))
    else {
        return;
    };
    world.set_paused(roles.standby, true);
    for other in &roles.others {
        world.set_paused(*other, true);
    }
    world.record_fault(FaultKind::FenceRequest);
    world.annotate(names::ANNOTATION_FENCE, &primary);
    let stepped_down = until(world, 45 * SECOND, |world| {
        world.phase() == Some(Phase::PrimaryFenced)
    });
    if !stepped_down || !has_all_entries(world, replica) {
        return;
    }
    world.set_paused(replica, false);
    world.run_until(world.now + SECOND);
    let highest = world
        .running()
        .map(|(_, process)| process.log.last().index.0);
    let highest = highest.max().unwrap_or_default();
    approve_data_loss(world, &successor, highest);
    until(world, 20 * SECOND, |world| {
        let view = world.api.newest();
        view.is_some_and(|view| view.primary.name == successor)
    });
    world.withdraw(names::ANNOTATION_ACCEPT_DATA_LOSS);
}

pub(super) fn name_of(world: &World<impl Workload>, proc: ProcRef) -> Option<String> {
    Some(world.proc(proc)?.node.name.clone())
}

/// Whether `proc` has durably stored every entry of every log. Unacknowledged entries count too,
/// because the paused nodes could still acknowledge them later.
fn has_all_entries(world: &World<impl Workload>, proc: ProcRef) -> bool {
    let Some(process) = world.proc(proc) else {
        return false;
    };
    let log_ends = world.running().map(|(_, process)| process.log.last());
    let durable = world.volumes[process.volume].durable.log.last();
    durable.index >= world.history.last() && log_ends.max() == Some(durable)
}

/// `highest` is the last index of any log.
pub(super) fn approve_data_loss(world: &mut World<impl Workload>, successor: &str, highest: u64) {
    let Some(epoch) = world.api.newest().map(|view| view.epoch.0) else {
        return;
    };
    let approval = serde_json::json!({
        "cluster": "apps/db", "epoch": epoch, "node": successor, "losesUpTo": highest + 10,
        "by": "admin", "why": "the other nodes are permanently lost",
    });
    world.record_fault(FaultKind::DataLossApproval);
    world.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &approval.to_string());
}
