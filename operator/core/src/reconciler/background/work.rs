//! A lane of background work: when its next batch may start, and which actions it must not repeat yet.

use standby_api::reasons::Phase;
use standby_core::Micros;

use crate::model::{Action, PlannedAction};
use crate::reconciler::limits::{CACHE_LAG_MS, RETRY_MAX_MS};
use crate::reconciler::retry::Retry;
use crate::reconciler::round::Round;
use crate::reconciler::spec::ActiveSpec;

/// Runs at most one batch of background work at a time, with backoff after failures.
#[derive(Clone, Debug)]
pub struct BackgroundWork<A = PlannedAction> {
    running: bool,
    retry: Retry<RETRY_MAX_MS>,
    /// The executed actions that plans repeat while the caches lag, and until when that is assumed.
    executed: Vec<(A, Micros)>,
}

impl<A> Default for BackgroundWork<A> {
    fn default() -> Self {
        Self {
            running: false,
            retry: Retry::default(),
            executed: Vec::new(),
        }
    }
}

impl<A> BackgroundWork<A> {
    /// Starts a batch unless one is running or the last one failed too recently. Call this only if there is
    /// work to do, because a deferred batch shortens the requeue time.
    pub fn try_start(&mut self, now: Micros) -> bool {
        let may_start = !self.running && self.retry.allows(now);
        self.running |= may_start;
        may_start
    }

    /// Completes the running batch. `executed` holds its actions if all of them succeeded, and is otherwise empty.
    pub fn finish(&mut self, succeeded: bool, executed: Vec<A>, now: Micros) {
        self.running = false;
        if succeeded {
            self.retry.succeeded();
        } else {
            self.retry.failed(now);
        }
        let until = now.plus(Micros::from_millis(CACHE_LAG_MS));
        self.executed
            .extend(executed.into_iter().map(|action| (action, until)));
    }

    /// The actions that ran so recently that the caches may not show them yet.
    pub(super) fn uncached(&self, now: Micros) -> impl Iterator<Item = &A> {
        let recent = self.executed.iter().filter(move |(_, until)| now <= *until);
        recent.map(|(action, _)| action)
    }

    /// Time until a deferred batch may start, or until a suppressed action may be repeated.
    pub fn retry_in(&mut self, now: Micros) -> Option<Micros> {
        let batch = self.retry.take_deferred(now).filter(|_| !self.running);
        self.executed.retain(|(_, until)| now <= *until);
        let repeat = self
            .executed
            .first()
            .map(|(_, until)| until.since(now).plus(Micros::from_millis(1)));
        batch.into_iter().chain(repeat).min()
    }
}

impl BackgroundWork {
    /// The plan's background actions, without those that just ran or that the spec is too incomplete for.
    pub(crate) fn due_actions(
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

    /// Whether a batch executed `action` so recently that the caches may not show it yet.
    #[must_use]
    pub fn just_executed(&self, action: &Action, now: Micros) -> bool {
        self.uncached(now).any(|done| done.action == *action)
    }
}
