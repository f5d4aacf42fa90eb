//! Conversion between the operator's monotonic clock and wall-clock time.

use jiff::{SignedDuration, Timestamp};
use standby_core::Micros;

/// The current time on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// The operator's monotonic clock.
    pub now: Micros,
    /// The wall clock, used for timestamps in the status.
    pub wall: Timestamp,
}

impl Moment {
    /// Converts an earlier monotonic time to wall-clock time.
    pub(crate) fn wall_at(&self, at: Micros) -> Timestamp {
        let ago = i64::try_from(self.now.since(at).0).unwrap_or(i64::MAX);
        self.wall
            .checked_sub(SignedDuration::from_micros(ago))
            .unwrap_or(self.wall)
    }

    /// Converts an earlier wall-clock time to monotonic time. A time in the future maps to now.
    pub(crate) fn monotonic_at(&self, wall: Timestamp) -> Micros {
        let ago = self.wall.duration_since(wall).as_micros();
        let ago = u64::try_from(ago.max(0)).unwrap_or(u64::MAX);
        Micros(self.now.0.saturating_sub(ago))
    }
}
