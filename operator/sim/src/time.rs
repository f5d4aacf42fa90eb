//! Simulated time and the hosts' clocks.

use standby_core::Micros;

/// Microseconds since the start of the run.
pub type Time = u64;

pub const MS: Time = 1_000;
pub const SECOND: Time = 1_000 * MS;

/// Converts to seconds for display.
#[allow(clippy::cast_precision_loss, reason = "only for display")]
pub fn seconds(time: Time) -> f64 {
    time as f64 / 1e6
}

/// A host's monotonic clock, with its own offset and drift.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Drift in parts per million; positive means fast.
    pub ppm: i64,
    /// The clock's reading at the start of the run.
    pub base: u64,
}

impl Clock {
    /// The clock's reading at simulated time `now`.
    pub fn at(self, now: Time) -> Micros {
        let gained = i64::try_from(now).expect("a run lasts only hours") * self.ppm / 1_000_000;
        Micros((now + self.base).saturating_add_signed(gained))
    }

    /// Simulated time from `now` until the clock reads `until`; at least one microsecond.
    pub fn wait(self, now: Time, until: Micros) -> Time {
        let left = i128::from(until.since(self.at(now)).0);
        let real = left * 1_000_000 / (1_000_000 + i128::from(self.ppm));
        Time::try_from(real)
            .unwrap_or(Time::MAX / 4)
            .min(Time::MAX / 4)
            + 1
    }
}
