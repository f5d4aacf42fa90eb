//! The wall clock, from which tids and pack times derive.

use std::time::SystemTime;

/// Seconds since the Unix epoch.
pub(crate) fn unix_now() -> f64 {
    (SystemTime::UNIX_EPOCH.elapsed()).map_or(0.0, |since| since.as_secs_f64())
}
