//! The wall clock, from which tids and pack times derive.

use std::time::{Duration, Instant, SystemTime};

use standby_zeo_protocol::Tid;

use crate::limits::{CLOCK_STEP, TID_AHEAD_TOLERANCE};

/// Seconds since the Unix epoch.
pub(crate) fn unix_now() -> f64 {
    (SystemTime::UNIX_EPOCH.elapsed()).map_or(0.0, |since| since.as_secs_f64())
}

/// How far `tid` is in the future; zero within the tolerance.
pub(crate) fn time_ahead(tid: Tid) -> Duration {
    let ahead = Duration::try_from_secs_f64(tid.to_unix() - unix_now()).ok();
    ahead
        .filter(|ahead| *ahead >= TID_AHEAD_TOLERANCE)
        .unwrap_or_default()
}

/// The wall clock and the monotonic clock at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) unix: f64,
    pub(crate) at: Instant,
}

impl Reading {
    pub(crate) fn now() -> Self {
        Self {
            unix: unix_now(),
            at: Instant::now(),
        }
    }

    /// The Unix time at `later`, if this reading was right.
    fn projected(self, later: Instant) -> f64 {
        self.unix + later.duration_since(self.at).as_secs_f64()
    }

    fn agrees_with(self, later: Self) -> bool {
        (self.projected(later.at) - later.unix).abs() <= CLOCK_STEP.as_secs_f64()
    }
}

/// A wall clock that follows a step only once it has lasted for `settle`.
#[derive(Debug)]
pub(crate) struct SteadyClock {
    settle: Duration,
    trusted: Reading,
    /// When the current step was first seen, and the latest reading since.
    step: Option<(Instant, Reading)>,
}

impl SteadyClock {
    pub(crate) fn new(first: Reading, settle: Duration) -> Self {
        Self {
            settle,
            trusted: first,
            step: None,
        }
    }

    /// Takes a reading, and returns the Unix time.
    pub(crate) fn observe(&mut self, now: Reading) -> f64 {
        let lasting = self.step.take().filter(|(_, last)| last.agrees_with(now));
        let since = lasting.map_or(now.at, |(since, _)| since);
        if self.trusted.agrees_with(now) || now.at.duration_since(since) >= self.settle {
            self.trusted = now;
        } else {
            self.step = Some((since, now));
        }
        self.trusted.projected(now.at)
    }
}
