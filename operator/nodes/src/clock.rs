//! The operator's monotonic clock, in the core's time unit.

use std::time::Duration;

use jiff::Timestamp;
use standby_core::Micros;
use standby_operator_core::model::Moment;
use tokio::time::Instant;

/// The clock's value at startup. The offset lets timestamps from the status that predate the
/// process be represented.
const START_OFFSET: Duration = Duration::from_hours(24);

/// A monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    /// Starts the clock.
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// The current monotonic time.
    #[must_use]
    pub fn now(self) -> Micros {
        let elapsed = START_OFFSET + self.0.elapsed();
        Micros(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
    }

    /// The current monotonic and wall-clock time.
    #[must_use]
    pub fn moment(self) -> Moment {
        Moment {
            now: self.now(),
            wall: Timestamp::now(),
        }
    }
}

/// Converts a span of the core's clock to a `Duration`.
#[must_use]
pub const fn duration(span: Micros) -> Duration {
    Duration::from_micros(span.0)
}

/// Converts milliseconds to a `Duration`.
#[must_use]
pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
