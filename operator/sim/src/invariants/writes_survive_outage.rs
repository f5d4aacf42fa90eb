//! V9: writes continue in the current view while the API server or all operators are down. The
//! other half of V9, that nodes never call the Kubernetes API, holds by construction.

use standby_core::View;

use super::Invariant;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::World;

/// At least one write must be acknowledged in every interval of this length.
pub const SPAN: Time = 10 * SECOND;

/// Checked after each [`SPAN`] of the outage. `written` is the number of acknowledged writes at its
/// start.
pub fn check(world: &World<impl Workload>, view: &View, written: u64) {
    let leads = world
        .running()
        .any(|(_, process)| process.node == view.primary && process.replica.serves());
    if !leads {
        world.violated(
            Invariant::WritesSurviveOutage,
            format!("the primary of {view} stopped serving during the outage"),
        );
    }
    if world.report.acknowledged == written {
        let text = format!("no write was acknowledged in {view} for 10 s during the outage");
        world.violated(Invariant::WritesSurviveOutage, text);
    }
}
