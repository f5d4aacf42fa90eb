//! The archiver's clock (B7): the wall clock, without steps that do not last.

use crate::limits::{CLOCK_JITTER_MS, CLOCK_STEP_LASTS_MS, CLOCKS_AGREE_MS};

/// Whether `unix_ms` is further ahead of `now_ms` than clocks that agree can be.
pub(crate) fn is_future(unix_ms: u64, now_ms: u64) -> bool {
    unix_ms.saturating_sub(now_ms) > CLOCKS_AGREE_MS
}

/// A stretch in which the wall clock kept pace with the monotonic one.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_field_names, reason = "field names include their unit")]
struct Run {
    /// The wall clock minus the monotonic one.
    offset_ms: i64,
    /// The monotonic time of the first reading.
    since_ms: u64,
    /// The time from the first reading to the last.
    lasted_ms: u64,
}

impl Run {
    fn extend(&mut self, next: Self) -> bool {
        let continues = self.offset_ms.abs_diff(next.offset_ms) <= CLOCK_JITTER_MS;
        if continues {
            self.offset_ms = next.offset_ms;
            self.lasted_ms = next.since_ms.saturating_sub(self.since_ms);
        }
        continues
    }
}

/// Follows a step of the wall clock once it has lasted [`CLOCK_STEP_LASTS_MS`], or longer than the
/// setting before it. Until then, it counts on by the monotonic clock.
#[derive(Debug, Default)]
pub struct SteadyClock {
    trusted: Option<Run>,
    stepped: Option<Run>,
}

impl SteadyClock {
    /// Takes a reading of both clocks, and returns the milliseconds since 1970.
    pub fn read(&mut self, monotonic_ms: u64, wall_ms: u64) -> u64 {
        let reading = Run {
            offset_ms: wall_ms.wrapping_sub(monotonic_ms).cast_signed(),
            since_ms: monotonic_ms,
            lasted_ms: 0,
        };
        let trusted = self.trusted.get_or_insert(reading);
        if trusted.extend(reading) {
            self.stepped = None;
        } else if !self.stepped.as_mut().is_some_and(|run| run.extend(reading)) {
            self.stepped = Some(reading);
        }
        let needed_ms = trusted.lasted_ms.min(CLOCK_STEP_LASTS_MS);
        if let Some(run) = self.stepped.take_if(|run| run.lasted_ms > needed_ms) {
            *trusted = run;
        }
        monotonic_ms.saturating_add_signed(trusted.offset_ms)
    }

    /// For how long the wall clock has confirmed this clock; 0 while it disagrees.
    pub fn steady_ms(&self) -> u64 {
        let confirmed = self.trusted.filter(|_| self.stepped.is_none());
        confirmed.map_or(0, |run| run.lasted_ms)
    }
}

#[cfg(test)]
mod tests;
