//! V3, V4, V7, V10: every recorded view is a valid successor of the previous one. `alone` requires
//! `Available` durability, and a first view requires that no volume has adopted one.

use standby_api::ConsentKind;
use standby_core::{Epoch, View};

use super::Invariant;
use crate::workload::Workload;
use crate::world::World;

/// Checked when an operator is about to record `view`.
pub fn check(
    world: &World<impl Workload>,
    which: usize,
    view: &View,
    approval: Option<ConsentKind>,
) {
    let before = world.api.recorded();
    let verdict = match &before {
        _ if approval.is_some() => view.check(),
        None => view.check_first(),
        Some(before) => before.check_successor(view).map(|_| ()),
    };
    if let Err(error) = verdict {
        world.violated(
            Invariant::ViewsAreValid,
            format!("operator {which} records {view}: {error}"),
        );
    }
    if view.alone && !world.profile.available {
        world.violated(
            Invariant::StrictIsNeverAlone,
            format!("operator {which} records {view}, but durability is Strict"),
        );
    }
    if let Some((known, _)) = world.api.views.get(&view.epoch)
        && known != view
        && approval.is_none()
        && adopted_somewhere(world, known)
    {
        let text = format!("operator {which} records {view}, but nodes have adopted {known}");
        world.violated(Invariant::EpochIsNotReused, text);
    }
    if before.is_none() && approval.is_none() {
        first(world, view);
    }
}

fn adopted_somewhere(world: &World<impl Workload>, view: &View) -> bool {
    let mut volumes = world.volumes.iter().filter(|volume| !volume.gone);
    volumes.any(|volume| volume.durable.view.as_ref() == Some(view))
}

fn first(world: &World<impl Workload>, view: &View) {
    for volume in world.volumes.iter().filter(|volume| !volume.gone) {
        let adopted = volume
            .durable
            .view
            .as_ref()
            .map_or(Epoch(0), |view| view.epoch);
        if adopted > Epoch(0) {
            let text = format!(
                "{view} is recorded as the first view, but {} has adopted epoch {adopted}",
                volume.node
            );
            world.violated(Invariant::EpochIsNotReused, text);
        }
    }
}
