//! Exponential backoff, without a clock or jitter.

use crate::ids::Micros;

/// A retry delay that starts at `min` and doubles with each failure, up to `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    min: Micros,
    max: Micros,
    failures: u32,
}

impl Backoff {
    /// A backoff with no failures recorded. If `min` exceeds `max`, every delay is `max`.
    pub const fn new(min: Micros, max: Micros) -> Self {
        Self {
            min,
            max,
            failures: 0,
        }
    }

    /// Like [`Backoff::new`], with both bounds in milliseconds.
    pub const fn from_millis(min_ms: u64, max_ms: u64) -> Self {
        Self::new(Micros::from_millis(min_ms), Micros::from_millis(max_ms))
    }

    /// `min * 2^failures`, capped at `max`. For callers that count failures themselves.
    pub fn delay_after(&self, failures: u32) -> Micros {
        let factor = 2_u64.saturating_pow(failures);
        Micros(self.min.0.saturating_mul(factor)).min(self.max)
    }

    /// The delay for the failures recorded so far; `min` if there are none.
    pub fn delay(&self) -> Micros {
        self.delay_after(self.failures)
    }

    /// Records a failure, which doubles the delay.
    pub fn record_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Returns the current delay, then records a failure. Yields `min`, `2 * min`, and so on.
    pub fn next_delay(&mut self) -> Micros {
        let delay = self.delay();
        self.record_failure();
        delay
    }

    /// The number of failures since the last reset.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Clears the failures, so that the delay is `min` again.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests;
