//! Backoff for work that every plan asks for again until it succeeds.

use standby_core::{Backoff, Micros};

use super::limits::RETRY_MIN_MS;

/// Holds back attempts for up to `MAX_MS` after a failure, and remembers whether one was held back.
#[derive(Clone, Debug)]
pub(super) struct Retry<const MAX_MS: u64> {
    backoff: Backoff,
    not_before: Micros,
    deferred: bool,
}

impl<const MAX_MS: u64> Default for Retry<MAX_MS> {
    fn default() -> Self {
        Self {
            backoff: Backoff::from_millis(RETRY_MIN_MS, MAX_MS),
            not_before: Micros(0),
            deferred: false,
        }
    }
}

impl<const MAX_MS: u64> Retry<MAX_MS> {
    pub(super) fn succeeded(&mut self) {
        self.backoff.reset();
    }

    pub(super) fn failed(&mut self, now: Micros) {
        self.not_before = now.plus(self.backoff.next_delay());
    }

    /// Records a failure, for a caller that schedules the next attempt itself.
    pub(super) fn next_delay(&mut self) -> Micros {
        self.backoff.next_delay()
    }

    /// Whether an attempt may start now. If not, it counts as deferred.
    pub(super) fn allows(&mut self, now: Micros) -> bool {
        self.deferred = self.backoff.failures() > 0 && now < self.not_before;
        !self.deferred
    }

    /// The remaining backoff, if an attempt was deferred since the last call. Failed work that no plan asks for
    /// any more therefore causes no wake-up.
    pub(super) fn take_deferred(&mut self, now: Micros) -> Option<Micros> {
        let deferred = std::mem::take(&mut self.deferred);
        deferred.then(|| self.not_before.since(now).plus(Micros::from_millis(1)))
    }
}

#[cfg(test)]
mod tests;
