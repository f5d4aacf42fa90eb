//! Decides which of a plan's actions run in the background, and when a batch may start.

use standby_api::reasons::Phase;
use standby_core::Micros;

use super::limits::{CACHE_LAG_MS, RETRY_MAX_MS};
use super::retry::Retry;
use super::round::Round;
use super::spec::ActiveSpec;
use crate::model::{Action, PlannedAction};

/// Runs at most one batch of background work at a time, with backoff after failures.
#[derive(Debug)]
pub struct BackgroundWork {
    running: bool,
    retry: Retry,
    /// The last executed actions, and when. Plans repeat them until the caches catch up.
    executed: Option<(Vec<PlannedAction>, Micros)>,
}

impl Default for BackgroundWork {
    fn default() -> Self {
        Self {
            running: false,
            retry: Retry::up_to(RETRY_MAX_MS),
            executed: None,
        }
    }
}

impl BackgroundWork {
    /// Starts a batch unless one is running or the last one failed too recently. Call this only if there is
    /// work to do, because a deferred batch shortens the requeue time.
    pub fn try_start(&mut self, now: Micros) -> bool {
        let may_start = !self.running && self.retry.allows(now);
        self.running |= may_start;
        may_start
    }

    /// Completes the running batch. `executed` holds its actions if all of them succeeded, and is otherwise empty.
    pub fn finish(&mut self, succeeded: bool, executed: Vec<PlannedAction>, now: Micros) {
        self.running = false;
        if succeeded {
            self.retry.succeeded();
        } else {
            self.retry.failed(now);
        }
        if !executed.is_empty() {
            self.executed = Some((executed, now));
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running
    }

    /// The plan's background actions, without those that just ran or that the spec is too incomplete for.
    pub(super) fn due_actions(
        &self,
        Round { observation, plan }: &Round,
        spec: &ActiveSpec,
        now: Micros,
    ) -> Vec<PlannedAction> {
        let deleting = plan.phase == Phase::Deleting;
        plan.actions
            .iter()
            .filter(|planned| !planned.action.is_on_failover_path())
            .filter(|planned| !self.just_executed(&planned.action, now))
            .filter(|planned| deleting || spec.suffices_for(&planned.action, observation))
            .cloned()
            .collect()
    }

    /// Whether the last batch executed `action` so recently that the caches may not show it yet.
    #[must_use]
    pub fn just_executed(&self, action: &Action, now: Micros) -> bool {
        self.recently_executed(now)
            .is_some_and(|(actions, _)| actions.iter().any(|done| done.action == *action))
    }

    /// Time until a deferred batch may start, or until a suppressed action may be repeated.
    pub fn retry_in(&mut self, now: Micros) -> Option<Micros> {
        let batch = self.retry.take_deferred(now).filter(|_| !self.running);
        let repeat = self.recently_executed(now);
        let repeat = repeat.map(|(_, until)| until.since(now).plus(Micros::from_millis(1)));
        batch.into_iter().chain(repeat).min()
    }

    /// The actions that the caches may not reflect yet, and until when that is assumed.
    fn recently_executed(&self, now: Micros) -> Option<(&[PlannedAction], Micros)> {
        let (actions, at) = self.executed.as_ref()?;
        let until = at.plus(Micros::from_millis(CACHE_LAG_MS));
        (now <= until).then_some((actions, until))
    }
}
