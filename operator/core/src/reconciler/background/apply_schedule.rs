//! Schedules when the objects derived from the spec (certificates, Services, `NetworkPolicy`) are
//! applied.

use std::sync::Arc;

use standby_core::{Backoff, Micros};

use crate::reconciler::limits::{
    REAPPLY_BACKOFF_DIVISOR, REAPPLY_DRIFT_MIN_MS, REAPPLY_REVOKING_MS, RETRY_MIN_MS,
};
use crate::spec::validate::ValidatedCluster;

/// When the objects were last applied, and whether they need to be applied again.
#[derive(Clone, Debug, Default)]
pub struct ApplySchedule {
    last: Option<(Arc<ValidatedCluster>, Micros)>,
    /// The API server rejected one of the objects.
    rejected: bool,
    /// A revocation of certificates has further steps to take.
    pub revoking: bool,
    /// The cache has contained a Service. Without permission to list Services it stays empty.
    services_visible: bool,
    /// Number of applies since the objects were last stable.
    attempts: u32,
    /// When a deferred apply becomes due.
    deferred_until: Option<Micros>,
    /// A hash of the versions of the Secrets and policies when the last apply began.
    applied_versions: Option<u64>,
    /// That hash now. Without permission to list them there is none.
    versions: Option<u64>,
    /// The number of applies in a row that a change of that hash has preceded.
    repairs: u32,
}

impl ApplySchedule {
    /// Records an apply. `rejected` is true if any object was rejected.
    pub fn record_apply(&mut self, cluster: Arc<ValidatedCluster>, rejected: bool, now: Micros) {
        // A series of edits must not delay the next repair.
        if !rejected && self.last_for(&cluster).is_none() {
            self.attempts = 0;
        }
        self.last = Some((cluster, now));
        self.rejected = rejected;
        let is_attempt = rejected || self.repairs == 0;
        self.attempts = self.attempts.saturating_add(is_attempt.into());
    }

    /// Takes a hash of the versions of the cluster's Secrets and policies. Any change makes an apply due,
    /// also the operator's own, after which the second apply writes nothing.
    pub fn observe_versions(&mut self, versions: Option<u64>) {
        self.versions = versions;
        // The first list may arrive only after the first apply.
        self.applied_versions = self.applied_versions.or(versions);
    }

    /// Records that an apply begins, which will see all changes so far.
    pub fn begin_apply(&mut self) {
        let has_changed =
            std::mem::replace(&mut self.applied_versions, self.versions) != self.versions;
        self.repairs = if has_changed {
            self.repairs.saturating_add(1)
        } else {
            0
        };
    }

    /// Whether to apply the objects now: immediately after a spec change, with backoff after a
    /// rejection or while an object has drifted, and otherwise once per `every`. `services` has one
    /// entry per Service: whether it matches the spec, or `None` if it is missing.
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
        let is_unsettled = changed || self.rejected || self.revoking;
        // A deleted policy must not wait for the backoff of a rejected Service.
        let repair = (self.versions != self.applied_versions)
            .then(|| backoff(self.repairs, REAPPLY_DRIFT_MIN_MS, every));
        let delays = is_unsettled
            .then(|| self.backoff(every))
            .into_iter()
            .chain(repair);
        let Some(delay) = delays.min() else {
            // Reset the backoff only after a while, because a competing writer takes time to revert
            // the Service.
            if now.since(at) >= Micros(every.0 / REAPPLY_BACKOFF_DIVISOR) {
                (self.attempts, self.repairs) = (0, 0);
            }
            return now.since(at) >= every;
        };
        let due = at.plus(delay);
        self.deferred_until = (now < due).then_some(due);
        self.deferred_until.is_none()
    }

    /// Time until the apply that the last call to [`Self::is_due`] deferred.
    pub fn wait(&mut self, now: Micros) -> Option<Micros> {
        let due = self.deferred_until.take()?;
        Some(due.since(now).plus(Micros::from_millis(1)))
    }

    /// Whether the last apply succeeded.
    #[must_use]
    pub fn is_applied(&self) -> bool {
        self.last.is_some() && !self.rejected
    }

    /// Whether repeated successful applies suggest that another writer keeps reverting the objects.
    #[must_use]
    pub fn is_contested(&self) -> bool {
        !self.rejected && self.attempts > 2
    }

    /// When the objects were last applied for this spec.
    fn last_for(&self, cluster: &Arc<ValidatedCluster>) -> Option<Micros> {
        let (schedule, at) = self.last.as_ref()?;
        (schedule == cluster).then_some(*at)
    }

    fn backoff(&self, every: Micros) -> Micros {
        if self.revoking {
            return Micros::from_millis(REAPPLY_REVOKING_MS);
        }
        let least = if self.rejected {
            0
        } else {
            REAPPLY_DRIFT_MIN_MS
        };
        backoff(self.attempts, least, every)
    }
}

/// The delay after `attempts` applies, which is at least `least_ms`.
fn backoff(attempts: u32, least_ms: u64, every: Micros) -> Micros {
    let most = Micros(every.0 / REAPPLY_BACKOFF_DIVISOR);
    let backoff = Backoff::new(Micros::from_millis(RETRY_MIN_MS), most);
    let doubled = backoff.delay_after(attempts.saturating_sub(1));
    doubled.max(Micros::from_millis(least_ms)).min(most)
}

#[cfg(test)]
mod tests;
