//! Decides what a task logs of its failures. No source answers while a cluster starts or is deleted, or
//! while its only node restarts, so that is an error only if it lasts.

use std::time::{Duration, Instant};

use standby_control::archive::SOURCE_UNREACHABLE;

/// The condition `BackedUp` tolerates a lost connection for as long.
const SOURCE_GRACE: Duration = Duration::from_secs(30);

/// A line to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Line {
    Waiting,
    Failing,
    Working,
}

/// What one task has logged.
#[derive(Default)]
pub(super) struct FailureLog {
    reason: Option<&'static str>,
    /// Since when no source has answered, until that is logged as an error.
    waiting_since: Option<Instant>,
}

impl FailureLog {
    /// Takes the outcome of an attempt: why it has failed, if it has.
    pub(super) fn record(&mut self, reason: Option<&'static str>, now: Instant) -> Option<Line> {
        if std::mem::replace(&mut self.reason, reason) == reason {
            let overdue = self
                .waiting_since
                .take_if(|since| now >= *since + SOURCE_GRACE);
            return overdue.map(|_| Line::Failing);
        }
        self.waiting_since = (reason == Some(SOURCE_UNREACHABLE)).then_some(now);
        Some(match reason {
            None => Line::Working,
            Some(SOURCE_UNREACHABLE) => Line::Waiting,
            Some(_) => Line::Failing,
        })
    }
}

#[cfg(test)]
mod tests;
