//! Stores each move away from a slow node with the view that ends it, so that the rate limit
//! survives a change of leader.

use jiff::Timestamp;
use standby_api::StandbyView;
use standby_core::View;

use super::Reconciler;
use super::record::ViewWrite;

/// The annotation of the view object that holds the last move of each role.
const ANNOTATION: &str = "standby.dev/slow-moves";

impl Reconciler {
    pub(super) fn store_slow_moves(&self, write: &mut ViewWrite, next: &View, wall: Timestamp) {
        if let Some(history) = self.tracker.slow_moves.history_for(next.epoch, wall) {
            let (ViewWrite::Create(object) | ViewWrite::Replace(object)) = write;
            let annotations = object.metadata.annotations.get_or_insert_default();
            annotations.insert(ANNOTATION.to_owned(), history);
        }
    }

    pub(super) fn load_slow_moves(&mut self, object: &StandbyView) {
        let annotations = object.metadata.annotations.as_ref();
        let stored = annotations.and_then(|all| all.get(ANNOTATION));
        self.tracker
            .slow_moves
            .load(stored.map_or("", String::as_str));
    }
}
