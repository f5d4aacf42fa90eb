//! V1: a write is acknowledged only once it is durable on the primary and on every synchronous
//! standby of the view. A view that cannot acknowledge writes acknowledges none.

use standby_core::{NodeId, Position};

use super::Invariant;
use crate::workload::Workload;
use crate::world::{ProcRef, World};

/// Checked when `proc` acknowledges the entry at `position`.
pub fn check(world: &mut World<impl Workload>, proc: ProcRef, position: Position) {
    let process = world.proc(proc).expect("it just acknowledged");
    let epoch = process.replica.epoch();
    let Some((view, _)) = world.api.views.get(&epoch) else {
        let text = format!(
            "{} adopted epoch {epoch}, which was never recorded",
            process.node
        );
        world.violated(Invariant::AcknowledgedIsDurable, text);
    };
    if !view.can_acknowledge() {
        let text = format!(
            "{} acknowledged {position} in {view}, which cannot acknowledge writes",
            process.node
        );
        world.violated(Invariant::AcknowledgedIsDurable, text);
    }
    if view.primary != process.node {
        let text = format!(
            "{} acknowledged {position}, but is not the primary of {view}",
            process.node
        );
        world.violated(Invariant::OnlyPrimaryAcknowledges, text);
    }
    // Every node that could be promoted now needs the entry too, whichever view acknowledged it.
    let recorded = world.api.newest();
    let holders = view
        .complete
        .iter()
        .chain(recorded.iter().flat_map(|view| &view.complete));
    for holder in holders {
        if let Some(false) = holds(world, holder, position) {
            let text = format!(
                "{position}, acknowledged by {} in {view}, is not on {holder}",
                process.node
            );
            world.violated(Invariant::AcknowledgedIsDurable, text);
        }
    }
    world.history.acknowledged = world.history.acknowledged.max(Some(position));
}

/// Checked when `proc`, in any role, acknowledges the forwarded entry at `position`.
pub fn forwarded(world: &mut World<impl Workload>, proc: ProcRef, position: Position) {
    let recorded = world.api.newest();
    for holder in recorded.iter().flat_map(|view| &view.complete) {
        if let Some(false) = holds(world, holder, position) {
            let run = proc.run;
            let text = format!("{position}, acknowledged by run {run}, is not on {holder}");
            world.violated(Invariant::AcknowledgedIsDurable, text);
        }
    }
    world.history.acknowledged = world.history.acknowledged.max(Some(position));
}

/// Whether a node's volume durably holds the entry at `position`; `None` if the volume is not
/// intact.
pub fn holds(world: &World<impl Workload>, node: &NodeId, position: Position) -> Option<bool> {
    let volume = world.volumes.iter().find(|volume| volume.node == *node)?;
    if !volume.is_intact() {
        return None;
    }
    let log = &volume.durable.log;
    let released = log.base.index >= position.index;
    Some(released || log.epoch_at(position.index) == Some(position.epoch))
}
