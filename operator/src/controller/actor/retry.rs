//! The pause after failures, of a turn or of a lane beside it. Never tries anything itself.

use standby_core::Micros;

use crate::limits::RETRY_MIN_MS;

/// The pause after failures, doubled up to a maximum.
#[derive(Debug)]
pub(super) struct Retry {
    max_ms: u64,
    failures: u32,
    not_before: Micros,
    /// Somebody wanted to try within the pause.
    put_off: bool,
}

impl Retry {
    pub(super) fn up_to(max_ms: u64) -> Self {
        Self {
            max_ms,
            failures: 0,
            not_before: Micros(0),
            put_off: false,
        }
    }

    pub(super) fn note(&mut self, done: bool, now: Micros) {
        if done {
            self.succeeded();
        } else {
            self.failed(now);
        }
    }

    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// Returns the pause.
    pub(super) fn failed(&mut self, now: Micros) -> Micros {
        let doubled = RETRY_MIN_MS.saturating_mul(1 << self.failures.min(10));
        self.failures = self.failures.saturating_add(1);
        let pause = Micros::from_millis(doubled.min(self.max_ms));
        self.not_before = now.plus(pause);
        pause
    }

    /// Whether it may be tried now. Who may not is told by `wait` when to come back.
    pub(super) fn may(&mut self, now: Micros) -> bool {
        self.put_off = self.failures > 0 && now < self.not_before;
        !self.put_off
    }

    /// Until what was put off since the last time this was asked may be tried. What failed but is not wanted
    /// any more wakes nobody.
    pub(super) fn wait(&mut self, now: Micros) -> Option<Micros> {
        let put_off = std::mem::take(&mut self.put_off);
        put_off.then(|| self.not_before.since(now).plus(Micros::from_millis(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Actor;
    use super::*;
    use crate::k8s::call::ApiError;
    use crate::limits::{FAILOVER_RETRY_MAX_MS, ms};
    use crate::test_support::{context, key};

    fn pauses(millis: &[u64]) -> Vec<Micros> {
        millis.iter().copied().map(Micros::from_millis).collect()
    }

    #[test]
    fn pauses_begin_at_the_minimum_and_double_up_to_the_maximum() {
        let mut retry = Retry::up_to(1_000);
        let now = Micros::from_millis(5);
        assert!(retry.may(now));
        let taken: Vec<_> = (0..4).map(|_| retry.failed(now)).collect();
        assert_eq!(taken, pauses(&[200, 400, 800, 1_000]));
        assert!(!retry.may(Micros::from_millis(1_004)) && retry.may(Micros::from_millis(1_005)));
        retry.succeeded();
        assert!(retry.may(now) && retry.wait(now).is_none());
        assert_eq!(retry.failed(now), Micros::from_millis(RETRY_MIN_MS));
    }

    #[test]
    fn what_was_put_off_is_tried_when_its_pause_is_over_even_if_that_was_during_the_turn() {
        let mut retry = Retry::up_to(1_000);
        retry.failed(Micros(0));
        assert!(!retry.may(Micros::from_millis(199)));
        let wait = retry.wait(Micros::from_millis(300));
        assert_eq!(wait, Some(Micros::from_millis(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_could_not_be_written_wakes_nobody_once_no_plan_wants_it() {
        let (context, _server) = context();
        let mut actor = Actor::new(context.into(), key());
        actor.background.announced(&Err(ApiError::Timeout {
            what: "write the slice".into(),
            after: ms(1),
        }));
        tokio::time::sleep(ms(FAILOVER_RETRY_MAX_MS)).await;
        let now = actor.context.clock.now();
        assert_eq!(actor.background.retry_in(now), None);
    }

    #[tokio::test]
    async fn a_failed_turn_is_tried_again_after_the_shortest_pause() {
        let (context, _server) = context();
        let mut actor = Actor::new(context.into(), key());
        let taken: Vec<_> = (0..4).map(|_| actor.back_off()).collect();
        assert_eq!(taken, pauses(&[200, 400, 800, FAILOVER_RETRY_MAX_MS]));
    }
}
