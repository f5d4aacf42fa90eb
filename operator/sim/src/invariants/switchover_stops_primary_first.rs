//! V8: a switchover stops the old primary, waits until the standby is in sync, and only then
//! changes the view.

use standby_core::View;
use standby_core::replica::RoleKind;

use super::Invariant;
use super::acknowledged_is_durable::holds;
use crate::workload::Workload;
use crate::world::World;

/// Checked when an operator is about to complete a switchover by replacing `before` with `next`.
pub fn check(world: &World<impl Workload>, before: &View, next: &View) {
    let old = world.running().find(|(_, process)| {
        process.node == before.primary && process.replica.epoch() == before.epoch
    });
    let Some((_, process)) = old else {
        return;
    };
    let role = process.replica.role_kind();
    if role == RoleKind::Primary {
        let text = format!(
            "{next} is recorded while {} can still acknowledge writes in {before}",
            process.node
        );
        world.violated(Invariant::SwitchoverStopsPrimaryFirst, text);
    }
    // The old primary's log no longer grows after it has stepped down.
    let status = process.replica.status(process.clock.at(world.now));
    let last = process.replica.log().last();
    if role == RoleKind::SteppedDown
        && status.drained
        && before.synchronous.contains(&next.primary)
        && holds(world, &next.primary, last) == Some(false)
    {
        let text = format!(
            "{next} is recorded, but {} lacks entry {last} of {}",
            next.primary, process.node
        );
        world.violated(Invariant::SwitchoverStopsPrimaryFirst, text);
    }
}
