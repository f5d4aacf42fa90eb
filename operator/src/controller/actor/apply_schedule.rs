//! When the objects that follow from the specification are applied. Never applies them.

use std::sync::Arc;

use standby_core::Micros;
use standby_operator_core::validate::ValidatedCluster;

use crate::limits::{APPLY_AGAIN_PART, APPLY_CHANGED_MS, RETRY_MIN_MS};

/// When they were applied last, and what is wrong with them since.
#[derive(Debug, Default)]
pub(super) struct Applied {
    last: Option<(Arc<ValidatedCluster>, Micros)>,
    /// One of them was refused.
    refused: bool,
    /// The cache has shown a Service. One that the operator may not fill shows none for ever.
    sees: bool,
    /// How often they were applied since all was well.
    again: u32,
    /// When they may be applied again, if they should be now.
    put_off: Option<Micros>,
}

impl Applied {
    /// They were applied, but for what was `refused`.
    pub fn tried(&mut self, cluster: Arc<ValidatedCluster>, refused: bool, now: Micros) {
        self.last = Some((cluster, now));
        self.refused = refused;
        self.again = self.again.saturating_add(1);
    }

    /// Whether they are to be applied now: at once when the specification changed, `every` so long otherwise,
    /// and in between when one was refused or a Service is not as it should be. `services` says of each
    /// whether it is; none: it is not there.
    pub fn are_due(
        &mut self,
        cluster: &Arc<ValidatedCluster>,
        services: &[Option<bool>],
        every: Micros,
        now: Micros,
    ) -> bool {
        self.put_off = None;
        let Some(at) = self.last_for(cluster) else {
            return true;
        };
        self.sees |= services.iter().any(Option::is_some);
        let changed = self.sees && services.iter().any(|stands| *stands != Some(true));
        if !changed && !self.refused {
            // Somebody who changes it back takes a moment.
            if now.since(at) >= Micros(every.0 / APPLY_AGAIN_PART) {
                self.again = 0;
            }
            return now.since(at) >= every;
        }
        let due = at.plus(self.pause(every));
        self.put_off = (now < due).then_some(due);
        self.put_off.is_none()
    }

    /// Until what was put off when this was last asked may be done.
    pub fn wait(&mut self, now: Micros) -> Option<Micros> {
        let due = self.put_off.take()?;
        Some(due.since(now).plus(Micros::from_millis(1)))
    }

    /// Whether they were applied several times in a row, although nothing was refused.
    pub fn is_fought_over(&self) -> bool {
        !self.refused && self.again > 2
    }

    /// When they were applied last for this specification.
    fn last_for(&self, cluster: &Arc<ValidatedCluster>) -> Option<Micros> {
        let (applied, at) = self.last.as_ref()?;
        (applied == cluster).then_some(*at)
    }

    fn pause(&self, every: Micros) -> Micros {
        let doublings = self.again.saturating_sub(1).min(10);
        let doubled = Micros::from_millis(RETRY_MIN_MS.saturating_mul(1 << doublings));
        let least = if self.refused { 0 } else { APPLY_CHANGED_MS };
        let most = Micros(every.0 / APPLY_AGAIN_PART);
        doubled.max(Micros::from_millis(least)).min(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::cluster;

    const EVERY: Micros = Micros::from_millis(600_000);
    const WELL: [Option<bool>; 3] = [Some(true); 3];

    fn at(millis: u64) -> Micros {
        Micros::from_millis(millis)
    }

    fn applied(refused: bool) -> (Applied, Arc<ValidatedCluster>) {
        let (mut applied, cluster) = (Applied::default(), Arc::new(cluster()));
        assert!(applied.are_due(&cluster, &[None; 3], EVERY, at(0)));
        applied.tried(cluster.clone(), refused, at(0));
        (applied, cluster)
    }

    #[test]
    fn objects_that_stand_are_applied_when_it_is_time_or_the_specification_changed() {
        let (mut applied, cluster) = applied(false);
        assert!(!applied.are_due(&cluster, &WELL, EVERY, at(599_999)));
        assert!(applied.are_due(&cluster, &WELL, EVERY, at(600_000)));
        let mut other = (*cluster).clone();
        other.generation += 1;
        assert!(applied.are_due(&Arc::new(other), &WELL, EVERY, at(1)));
    }

    #[test]
    fn a_service_that_went_is_made_again_at_once_and_one_that_goes_again_after_a_pause() {
        let (mut applied, cluster) = applied(false);
        assert!(!applied.are_due(&cluster, &WELL, EVERY, at(1_000)));
        let gone = [None, Some(true), Some(true)];
        for millis in [60_000, 60_000 + APPLY_CHANGED_MS] {
            assert!(applied.are_due(&cluster, &gone, EVERY, at(millis)));
            applied.tried(cluster.clone(), false, at(millis));
            // The cache is behind, or it went again.
            assert!(!applied.are_due(&cluster, &gone, EVERY, at(millis + 1)));
            assert_eq!(applied.wait(at(millis + 1)), Some(at(APPLY_CHANGED_MS)));
        }
    }

    #[test]
    fn a_service_that_somebody_keeps_changing_is_put_right_less_and_less_often() {
        let (mut applied, cluster) = applied(false);
        let changed = [Some(false), Some(true), Some(true)];
        let mut now = at(0);
        let mut pauses = Vec::new();
        for _ in 0..12 {
            // It was put right, and a moment later it is changed again.
            assert!(!applied.are_due(&cluster, &WELL, EVERY, now));
            now = now.plus(at(100));
            if !applied.are_due(&cluster, &changed, EVERY, now) {
                let pause = applied.wait(now).expect("it waits");
                pauses.push(pause.as_millis());
                now = now.plus(pause);
                assert!(applied.are_due(&cluster, &changed, EVERY, now));
            }
            applied.tried(cluster.clone(), false, now);
        }
        assert!(pauses.is_sorted(), "{pauses:?}");
        assert!(
            pauses[pauses.len() - 1] > 10 * APPLY_CHANGED_MS,
            "{pauses:?}"
        );
    }

    #[test]
    fn a_cache_that_may_not_be_filled_has_nothing_applied() {
        let (mut applied, cluster) = applied(false);
        assert!(!applied.are_due(&cluster, &[None; 3], EVERY, at(599_999)));
    }

    #[test]
    fn what_is_refused_is_tried_again_after_pauses_that_grow() {
        let (mut applied, cluster) = applied(true);
        let mut now = at(0);
        let mut pauses = Vec::new();
        for _ in 0..12 {
            assert!(!applied.are_due(&cluster, &WELL, EVERY, now));
            let pause = applied.wait(now).expect("it waits");
            pauses.push(pause.as_millis() - 1);
            now = now.plus(pause);
            assert!(applied.are_due(&cluster, &WELL, EVERY, now));
            applied.tried(cluster.clone(), true, now);
        }
        assert_eq!(
            pauses[..3],
            [RETRY_MIN_MS, 2 * RETRY_MIN_MS, 4 * RETRY_MIN_MS]
        );
        assert_eq!(pauses[11], EVERY.as_millis() / APPLY_AGAIN_PART);
    }
}
