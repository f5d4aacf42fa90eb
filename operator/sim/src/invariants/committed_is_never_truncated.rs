//! V6: a node that follows a new primary never truncates committed entries.
//!
//! There are two exceptions. Both apply only to a node outside the newest view's complete set,
//! whose copy is not relied on:
//!
//! - The primary's volume was rolled back and this has not been detected yet. The complete nodes
//!   refuse that primary (V11), so it cannot acknowledge anything.
//! - The node has not received the newest view and follows an earlier primary, which neither has
//!   the entry nor knows that it has since been committed. The model checker allows the same
//!   (`truncation` in `operator/model/src/invariants.rs`).

use standby_core::Index;

use super::Invariant;
use crate::workload::Workload;
use crate::world::{ProcRef, World};

/// Checked before `proc` truncates its log after `index`.
pub fn check(world: &World<impl Workload>, proc: ProcRef, index: Index) {
    let Some(process) = world.proc(proc) else {
        return;
    };
    let lost_entries = |proc| {
        world
            .proc(proc)
            .is_some_and(|p| !world.volumes[p.volume].is_intact())
    };
    let newest = world.api.newest();
    let is_complete = newest.is_some_and(|view| view.complete.contains(&process.node));
    let is_outdated = newest.is_some_and(|view| process.replica.epoch() < view.epoch);
    if !is_complete && (is_outdated || world.primary().is_some_and(lost_entries)) {
        return;
    }
    let mut at = index.next();
    while let (Some(own_epoch), Some(committed)) =
        (process.log.epoch_at(at), world.history.epoch_at(at))
    {
        if own_epoch == committed {
            let text = format!(
                "{} truncates committed entry {at} of epoch {own_epoch}",
                process.node
            );
            world.violated(Invariant::CommittedIsNeverTruncated, text);
        }
        at = at.next();
    }
}
