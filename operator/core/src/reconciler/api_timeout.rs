//! An API timeout that grows while calls time out.

use standby_core::Micros;

use super::limits::{API_TIMEOUT_MAX_MS, API_TIMEOUT_RAISED_FOR_MS};

/// Raises the timeout of all API calls after one has timed out.
///
/// An unresponsive webhook delays every write until its own timeout expires, so with a shorter fixed timeout no
/// write would ever succeed. Fast reads prove nothing, since webhooks do not see them, so the raised timeout
/// simply expires after a while.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApiTimeout {
    raised_to: Micros,
    raised_until: Micros,
}

impl ApiTimeout {
    /// The timeout for a call that normally gets `base`.
    #[must_use]
    pub fn current(&self, base: Micros, now: Micros) -> Micros {
        if now < self.raised_until {
            base.max(self.raised_to)
        } else {
            base
        }
    }

    /// Records that a call timed out after `timeout`.
    pub fn on_timeout(&mut self, timeout: Micros, now: Micros) {
        let doubled = timeout.plus(timeout);
        let doubled = doubled.min(Micros::from_millis(API_TIMEOUT_MAX_MS));
        // A call that started with an older, shorter timeout must not lower the current one.
        self.raised_to = self.current(doubled, now);
        self.raised_until = now.plus(Micros::from_millis(API_TIMEOUT_RAISED_FOR_MS));
    }
}

#[cfg(test)]
mod tests;
