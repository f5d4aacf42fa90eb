//! Smooths readings over time, so that neither a burst nor a short lull changes a report much.

use std::collections::VecDeque;
use std::time::Duration;

use crate::limits::{PRESSURE_EVERY_MS, PRESSURE_LASTED_MAX_MS, PRESSURE_WINDOW};

/// Adds a reading to a window of the latest ones.
pub(super) fn push<T>(window: &mut VecDeque<T>, reading: T) {
    if window.len() == PRESSURE_WINDOW {
        window.pop_front();
    }
    window.push_back(reading);
}

/// How long a shortage has lasted. The time grows while the shortage holds, and shrinks while it does
/// not.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lasted(Duration);

impl Lasted {
    /// Records whether the shortage held for the last `elapsed`. One reading adds at most two
    /// intervals, so that a pause of the process does not look like a long shortage.
    pub fn record(&mut self, holds: bool, elapsed: Duration) {
        self.0 = if holds {
            let step = elapsed.min(Duration::from_millis(2 * PRESSURE_EVERY_MS));
            (self.0 + step).min(Duration::from_millis(PRESSURE_LASTED_MAX_MS))
        } else {
            self.0.saturating_sub(elapsed)
        };
    }

    pub fn micros(self) -> u64 {
        micros(self.0)
    }
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
