//! Delays a compaction's deletions while listings still read the versions that it deletes.
//!
//! A compaction takes effect for new reads at once. Only its sweep, which deletes the old versions,
//! waits for listings. It waits at most [`SWEEP_DELAY_MAX`] in total, and not for a listing whose
//! client has stopped reading. A listing fails if the sweep overtakes it.

use std::collections::HashMap;
use std::time::Instant;

use parking_lot::Mutex;

use crate::limits::{LISTING_STALL, SWEEP_DELAY_MAX};

/// The revisions that listings are reading.
#[derive(Debug, Default)]
pub(crate) struct Pins(Mutex<Table>);

/// Identifies one entry of [`Pins`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct PinId(u64);

#[derive(Debug, Default)]
struct Table {
    pins: HashMap<PinId, Pin>,
    next_id: u64,
    /// When a sweep first had to wait, since the last one finished.
    delayed_since: Option<Instant>,
}

#[derive(Debug)]
struct Pin {
    revision: i64,
    last_read: Instant,
}

impl Pins {
    pub(super) fn add(&self, revision: i64, now: Instant) -> PinId {
        let mut table = self.0.lock();
        table.next_id += 1;
        let id = PinId(table.next_id);
        let pin = Pin {
            revision,
            last_read: now,
        };
        table.pins.insert(id, pin);
        id
    }

    pub(super) fn record_read(&self, id: PinId, now: Instant) {
        if let Some(pin) = self.0.lock().pins.get_mut(&id) {
            pin.last_read = now;
        }
    }

    pub(super) fn remove(&self, id: PinId) {
        self.0.lock().pins.remove(&id);
    }

    /// Whether the sweep of a compaction at `revision` must wait.
    pub(super) fn delays_sweep(&self, revision: i64, now: Instant) -> bool {
        let mut table = self.0.lock();
        let is_in_the_way =
            |pin: &Pin| pin.revision < revision && now < pin.last_read + LISTING_STALL;
        table.pins.values().any(is_in_the_way)
            && now < *table.delayed_since.get_or_insert(now) + SWEEP_DELAY_MAX
    }

    /// Records that a sweep has finished, so that the next one may wait again.
    pub(super) fn record_sweep(&self) {
        self.0.lock().delayed_since = None;
    }
}

#[cfg(test)]
mod tests;
