//! V11: peers remember what a node has acknowledged. If its log ends before that, it is treated as
//! a new, empty volume and no longer as a member of the complete set.

use standby_core::replica::RoleKind;
use standby_core::{Index, Message};

use super::Invariant;
use crate::workload::Workload;
use crate::world::{ProcRef, Process, World};

/// Checked when `proc` sends `message`. An acknowledgment shows that the primary has accepted the
/// node.
pub fn check<W: Workload>(world: &World<W>, proc: ProcRef, message: &Message) {
    let (Message::Ack { epoch, .. } | Message::HeartbeatReply { epoch, .. }) = message else {
        return;
    };
    let process = world.proc(proc).expect("it just sent");
    let volume = &world.volumes[process.volume];
    if volume.is_intact() || volume.damage.is_some() {
        return;
    }
    let Some(view) = process.replica.view() else {
        return;
    };
    let leads = |primary_proc: &Process<W>| {
        primary_proc.node == view.primary
            && primary_proc.replica.epoch() == *epoch
            && primary_proc.replica.role_kind() == RoleKind::Primary
    };
    let primary_proc = world.running().find(|(_, process)| leads(process));
    let Some((_, primary_proc)) = primary_proc.filter(|_| view.complete.contains(&process.node))
    else {
        return;
    };
    let known = primary_proc.replica.commit();
    if lacks_entry(world, process, known) {
        let text = format!(
            "{} was rolled back and lacks entry {known}, which {} knows to be committed, but \
             still acknowledges as a complete node of {view}",
            process.node, primary_proc.node
        );
        world.violated(Invariant::RollbackIsDetected, text);
    }
}

fn lacks_entry<W: Workload>(world: &World<W>, process: &Process<W>, index: Index) -> bool {
    let log = &process.log;
    log.base.index < index && log.epoch_at(index) != world.history.epoch_at(index)
}
