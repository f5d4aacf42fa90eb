//! The clock for lease deadlines.

use standby_core::Micros;

/// A monotonic clock, replaceable in tests.
pub trait Clock: Send + Sync + 'static {
    /// The time since an arbitrary starting point.
    fn now(&self) -> Micros;
}

/// The process's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct MonotonicClock {
    start: std::time::Instant,
}

impl MonotonicClock {
    /// A clock that starts now.
    #[must_use]
    pub fn start() -> Self {
        Self {
            start: std::time::Instant::now(),
        }
    }
}

impl Clock for MonotonicClock {
    fn now(&self) -> Micros {
        let micros = self.start.elapsed().as_micros();
        Micros(u64::try_from(micros).expect("uptime in microseconds fits in u64"))
    }
}
