//! V14: no forwarded request is applied twice, however often it is sent.

use standby_core::Entry;
use standby_core::forward::origin;

use super::Invariant;
use crate::workload::Workload;
use crate::world::World;

/// Checked when the first node applies `entry`.
pub fn check(world: &mut World<impl Workload>, entry: &Entry) {
    let Some(origin) = origin::read(&entry.payload) else {
        return;
    };
    if let Some(first) = world.history.origins.insert(origin, entry.position) {
        let text = format!(
            "the request that was applied at {first} is applied again at {}",
            entry.position
        );
        world.violated(Invariant::AppliedAtMostOnce, text);
    }
}
