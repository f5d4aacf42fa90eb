//! Deduplicates Events, since every plan repeats the ones that still apply.

use std::collections::BTreeSet;

use standby_api::reasons::EventReason;
use standby_core::Epoch;

use super::limits::EVENTS_REMEMBERED_MAX;
use crate::model::Event;
use crate::status::strip_numbers;

/// The Events that were emitted, by epoch, reason and message without numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct EventFilter(BTreeSet<(Epoch, EventReason, String)>);

impl EventFilter {
    /// Remembers an Event and returns whether it is the first of its kind in `epoch`.
    pub(super) fn is_new(&mut self, epoch: Epoch, event: &Event) -> bool {
        if self.0.len() >= EVENTS_REMEMBERED_MAX {
            self.0.clear();
        }
        let message = strip_numbers(&event.message);
        self.0.insert((epoch, event.reason, message))
    }
}
