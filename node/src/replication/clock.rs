//! The process clock, which is the replica's only source of time. It never jumps, and it advances
//! while the host is suspended, so a read lease has expired on resume (V5).

use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};
use standby_core::Micros;

/// Measures microseconds from a fixed point before process start.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Origin,
}

#[derive(Clone, Copy, Debug)]
enum Origin {
    /// The time since the host booted.
    SinceBoot(Duration),
    #[cfg(test)]
    Simulated(tokio::time::Instant),
}

/// Added to every reading, so that subtracting a duration shortly after start does not underflow.
const HEAD_START: Micros = Micros::from_millis(3_600_000);

/// Linux's `CLOCK_MONOTONIC` stops while the host is suspended (`clock_gettime(2)`).
#[cfg(target_os = "linux")]
const SINCE_BOOT: ClockId = ClockId::Boottime;
/// That of macOS goes on, unlike the clock behind `Instant` (`clock_gettime(3)`).
#[cfg(target_os = "macos")]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

fn since_boot() -> Duration {
    let time = clock_gettime(SINCE_BOOT);
    // Neither field is ever negative.
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

/// The wall clock, in milliseconds since 1970. It only dates entries and backups.
#[must_use]
pub fn unix_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

impl Clock {
    /// A clock that starts now.
    #[must_use]
    pub fn start() -> Self {
        Self {
            origin: Origin::SinceBoot(since_boot()),
        }
    }

    /// A clock that follows tokio's simulated time.
    #[cfg(test)]
    pub(crate) fn simulated() -> Self {
        Self {
            origin: Origin::Simulated(tokio::time::Instant::now()),
        }
    }

    /// The current time.
    #[must_use]
    pub fn now(&self) -> Micros {
        let elapsed = match self.origin {
            Origin::SinceBoot(origin) => since_boot().saturating_sub(origin),
            #[cfg(test)]
            Origin::Simulated(origin) => origin.elapsed(),
        };
        let micros = u64::try_from(elapsed.as_micros());
        Micros(micros.unwrap_or(u64::MAX)).plus(HEAD_START)
    }

    /// The time from now until `at`; zero if it has passed. A sleep of this length overruns if the
    /// host is suspended, which the next reading reveals.
    #[must_use]
    pub fn until(&self, at: Micros) -> Duration {
        Duration::from_micros(at.since(self.now()).0)
    }
}

#[cfg(test)]
mod tests;
