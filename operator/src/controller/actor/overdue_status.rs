//! Writes a status ahead of the background work when it is late with a change of roles or health.
//!
//! A status normally ends its batch, so that it describes objects that exist. But after the loss of a
//! zone, and under a new leader, the batches of all clusters can take minutes.

use standby_api::StandbyClusterStatus;
use standby_api::names::{CONDITION_READY, CONDITION_SAFE};
use standby_core::{Backoff, Micros};
use tokio_util::sync::CancellationToken;

use crate::limits::{STATUS_OVERDUE_MS, STATUS_OVERDUE_RETRY_MAX_MS};

/// Decides when a status overtakes the batches.
#[derive(Default)]
pub(super) struct OverdueStatus {
    /// Since when the stored status has been outdated, or since the last attempt to correct it.
    outdated_since: Option<Micros>,
    /// The attempts since the stored status was last up to date.
    attempts: u32,
    /// No batch writes a status meanwhile, because the two writes could be reordered.
    pub is_writing: bool,
    /// Cancels the older status at the end of the running batch.
    pub superseded: CancellationToken,
}

impl OverdueStatus {
    /// The time until `current` must be written, if it must.
    pub fn due_in(
        &mut self,
        stored: &StandbyClusterStatus,
        current: &StandbyClusterStatus,
        now: Micros,
    ) -> Option<Micros> {
        // A new generation counts as observed only once its objects are applied.
        let is_outdated = stored.observed_generation == current.observed_generation
            && stored.epoch.is_some()
            && (stored.epoch != current.epoch
                || stored.failovers != current.failovers
                || has_other_health(stored, current));
        if !is_outdated {
            self.attempts = 0;
        }
        let may_attempt = is_outdated && !self.is_writing;
        self.outdated_since = may_attempt.then(|| self.outdated_since.unwrap_or(now));
        let backoff = Backoff::from_millis(STATUS_OVERDUE_MS, STATUS_OVERDUE_RETRY_MAX_MS);
        let due = self
            .outdated_since?
            .plus(backoff.delay_after(self.attempts));
        Some(due.since(now))
    }

    pub fn start(&mut self) {
        self.outdated_since = None;
        self.attempts += 1;
        self.is_writing = true;
        std::mem::take(&mut self.superseded).cancel();
    }
}

/// Whether `Ready` or `Safe` has become true or false. A new leader's `Unknown` is no news.
fn has_other_health(stored: &StandbyClusterStatus, current: &StandbyClusterStatus) -> bool {
    [CONDITION_READY, CONDITION_SAFE].into_iter().any(|kind| {
        let [before, after] = [stored, current].map(|status| {
            let found = status
                .conditions
                .iter()
                .find(|condition| condition.type_ == kind);
            found.map_or("", |condition| condition.status.as_str())
        });
        before != after && matches!(after, "True" | "False")
    })
}

#[cfg(test)]
mod tests;
