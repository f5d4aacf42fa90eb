//! V2: a node that has stored epoch e never again accepts entries or grants leases for a lower
//! epoch.

use standby_core::{Epoch, Message};

use super::Invariant;
use crate::workload::Workload;
use crate::world::{ProcRef, World};

/// Checked when `proc` sends `message`.
pub fn check(world: &World<impl Workload>, proc: ProcRef, message: &Message) {
    let (Message::Ack { epoch, .. } | Message::HeartbeatReply { epoch, .. }) = message else {
        return;
    };
    let process = world.proc(proc).expect("it just sent");
    let stored = &world.volumes[process.volume].durable.view;
    let stored = stored.as_ref().map_or(Epoch(0), |view| view.epoch);
    if *epoch != stored {
        let text = format!(
            "{} replied in epoch {epoch}, but has stored epoch {stored}",
            process.node
        );
        world.violated(Invariant::AdoptedEpochIsKept, text);
    }
}

/// Checked when a volume has stored a view, which must be one that was recorded.
pub fn stored(world: &World<impl Workload>, volume: usize) {
    let Some(view) = world.volumes[volume].durable.view.clone() else {
        return;
    };
    let view = view.without_loss();
    let recorded = world
        .api
        .views
        .get(&view.epoch)
        .map(|(recorded, _)| recorded);
    if recorded != Some(&view) && !world.api.superseded_views.contains(&view) {
        let text = format!(
            "{} adopted {view}, but the recorded view is {recorded:?}",
            world.volumes[volume].node
        );
        world.violated(Invariant::AdoptedEpochIsKept, text);
    }
}
