//! V3, V4: every node in the recorded view's complete set has every acknowledged write on disk.

use super::Invariant;
use super::acknowledged_is_durable::holds;
use crate::workload::Workload;
use crate::world::World;

/// Checked when a view is recorded.
pub fn check(world: &World<impl Workload>) {
    let (Some(view), Some(position)) = (world.api.recorded(), world.history.acknowledged) else {
        return;
    };
    for holder in &view.complete {
        if let Some(false) = holds(world, holder, position) {
            let text =
                format!("{holder} is complete in {view}, but lacks acknowledged entry {position}");
            world.violated(Invariant::CompleteNodesAreInSync, text);
        }
    }
}
