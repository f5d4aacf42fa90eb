//! V10: when the view object is missing or older than what nodes have adopted, recovery continues
//! above the highest epoch that any node has adopted.

use standby_core::View;

use super::Invariant;
use crate::workload::Workload;
use crate::world::World;

/// Checked when an operator is about to record `next` as a recovered view.
pub fn check(world: &World<impl Workload>, next: &View) {
    for volume in &world.volumes {
        if volume.gone {
            continue;
        }
        if let Some(adopted) = &volume.durable.view
            && adopted.epoch >= next.epoch
        {
            let text = format!(
                "recovered {next} is too low: {} has adopted {adopted}",
                volume.node
            );
            world.violated(Invariant::EpochIsNotReused, text);
        }
    }
}
