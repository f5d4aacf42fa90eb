//! Schedules when the objects derived from the spec (certificates, Services, `NetworkPolicy`) are
//! applied.

use std::sync::Arc;

use standby_core::{Backoff, Micros};
use standby_operator_core::reconciler::limits::RETRY_MIN_MS;
use standby_operator_core::spec::validate::ValidatedCluster;

use crate::limits::{REAPPLY_BACKOFF_DIVISOR, REAPPLY_DRIFT_MIN_MS};

/// When the objects were last applied, and whether they need to be applied again.
#[derive(Debug, Default)]
pub(super) struct ApplySchedule {
    last: Option<(Arc<ValidatedCluster>, Micros)>,
    /// The API server rejected one of the objects.
    rejected: bool,
    /// The cache has contained a Service. Without permission to list Services it stays empty.
    services_visible: bool,
    /// Number of applies since the objects were last stable.
    attempts: u32,
    /// When a deferred apply becomes due.
    deferred_until: Option<Micros>,
}

impl ApplySchedule {
    /// Records an apply. `rejected` is true if any object was rejected.
    pub fn record_apply(&mut self, cluster: Arc<ValidatedCluster>, rejected: bool, now: Micros) {
        self.last = Some((cluster, now));
        self.rejected = rejected;
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Whether to apply the objects now: immediately after a spec change, with backoff after a
    /// rejection or while a Service has drifted, and otherwise once per `every`. `services` tells
    /// for each Service whether it matches the spec, or `None` if it is missing.
    pub fn is_due(
        &mut self,
        cluster: &Arc<ValidatedCluster>,
        services: &[Option<bool>],
        every: Micros,
        now: Micros,
    ) -> bool {
        self.deferred_until = None;
        let Some(at) = self.last_for(cluster) else {
            return true;
        };
        self.services_visible |= services.iter().any(Option::is_some);
        let changed =
            self.services_visible && services.iter().any(|matches| *matches != Some(true));
        if !changed && !self.rejected {
            // Reset the backoff only after a while, because a competing writer takes time to revert
            // the Service.
            if now.since(at) >= Micros(every.0 / REAPPLY_BACKOFF_DIVISOR) {
                self.attempts = 0;
            }
            return now.since(at) >= every;
        }
        let due = at.plus(self.backoff(every));
        self.deferred_until = (now < due).then_some(due);
        self.deferred_until.is_none()
    }

    /// Time until the apply that the last call to [`Self::is_due`] deferred.
    pub fn wait(&mut self, now: Micros) -> Option<Micros> {
        let due = self.deferred_until.take()?;
        Some(due.since(now).plus(Micros::from_millis(1)))
    }

    /// Whether repeated successful applies suggest that another writer keeps reverting the objects.
    pub fn is_contested(&self) -> bool {
        !self.rejected && self.attempts > 2
    }

    /// When the objects were last applied for this spec.
    fn last_for(&self, cluster: &Arc<ValidatedCluster>) -> Option<Micros> {
        let (schedule, at) = self.last.as_ref()?;
        (schedule == cluster).then_some(*at)
    }

    fn backoff(&self, every: Micros) -> Micros {
        let least = if self.rejected {
            0
        } else {
            REAPPLY_DRIFT_MIN_MS
        };
        let most = Micros(every.0 / REAPPLY_BACKOFF_DIVISOR);
        let backoff = Backoff::new(Micros::from_millis(RETRY_MIN_MS), most);
        let doubled = backoff.delay_after(self.attempts.saturating_sub(1));
        doubled.max(Micros::from_millis(least)).min(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::cluster;

    const EVERY: Micros = Micros::from_millis(600_000);
    const IN_SYNC: [Option<bool>; 3] = [Some(true); 3];

    fn at(millis: u64) -> Micros {
        Micros::from_millis(millis)
    }

    fn schedule(rejected: bool) -> (ApplySchedule, Arc<ValidatedCluster>) {
        let (mut schedule, cluster) = (ApplySchedule::default(), Arc::new(cluster()));
        assert!(schedule.is_due(&cluster, &[None; 3], EVERY, at(0)));
        schedule.record_apply(cluster.clone(), rejected, at(0));
        (schedule, cluster)
    }

    #[test]
    fn stable_objects_are_applied_periodically_and_on_spec_change() {
        let (mut schedule, cluster) = schedule(false);
        assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, at(599_999)));
        assert!(schedule.is_due(&cluster, &IN_SYNC, EVERY, at(600_000)));
        let mut other = (*cluster).clone();
        other.generation += 1;
        assert!(schedule.is_due(&Arc::new(other), &IN_SYNC, EVERY, at(1)));
    }

    #[test]
    fn deleted_service_is_recreated_at_once_then_with_a_delay() {
        let (mut schedule, cluster) = schedule(false);
        assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, at(1_000)));
        let gone = [None, Some(true), Some(true)];
        for millis in [60_000, 60_000 + REAPPLY_DRIFT_MIN_MS] {
            assert!(schedule.is_due(&cluster, &gone, EVERY, at(millis)));
            schedule.record_apply(cluster.clone(), false, at(millis));
            // Either the cache is stale or the Service was deleted again.
            assert!(!schedule.is_due(&cluster, &gone, EVERY, at(millis + 1)));
            assert_eq!(
                schedule.wait(at(millis + 1)),
                Some(at(REAPPLY_DRIFT_MIN_MS))
            );
        }
    }

    #[test]
    fn contested_service_is_reapplied_with_backoff() {
        let (mut schedule, cluster) = schedule(false);
        let changed = [Some(false), Some(true), Some(true)];
        let mut now = at(0);
        let mut delays = Vec::new();
        for _ in 0..12 {
            // The Service is correct at first and is modified again shortly afterward.
            assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, now));
            now = now.plus(at(100));
            if !schedule.is_due(&cluster, &changed, EVERY, now) {
                let backoff = schedule.wait(now).expect("the apply is deferred");
                delays.push(backoff.as_millis());
                now = now.plus(backoff);
                assert!(schedule.is_due(&cluster, &changed, EVERY, now));
            }
            schedule.record_apply(cluster.clone(), false, now);
        }
        assert!(delays.is_sorted(), "{delays:?}");
        assert!(
            delays[delays.len() - 1] > 10 * REAPPLY_DRIFT_MIN_MS,
            "{delays:?}"
        );
    }

    #[test]
    fn forbidden_service_cache_does_not_trigger_applies() {
        let (mut schedule, cluster) = schedule(false);
        assert!(!schedule.is_due(&cluster, &[None; 3], EVERY, at(599_999)));
    }

    #[test]
    fn rejected_objects_are_retried_with_backoff() {
        let (mut schedule, cluster) = schedule(true);
        let mut now = at(0);
        let mut delays = Vec::new();
        for _ in 0..12 {
            assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, now));
            let backoff = schedule.wait(now).expect("the apply is deferred");
            delays.push(backoff.as_millis() - 1);
            now = now.plus(backoff);
            assert!(schedule.is_due(&cluster, &IN_SYNC, EVERY, now));
            schedule.record_apply(cluster.clone(), true, now);
        }
        assert_eq!(
            delays[..3],
            [RETRY_MIN_MS, 2 * RETRY_MIN_MS, 4 * RETRY_MIN_MS]
        );
        assert_eq!(delays[11], EVERY.as_millis() / REAPPLY_BACKOFF_DIVISOR);
    }
}
