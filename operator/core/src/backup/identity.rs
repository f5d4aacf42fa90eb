//! Recreates a pod that may have missed its workload identity.
//!
//! A platform's webhook injects credentials only when a pod is created. It can miss a new
//! `ServiceAccount`, or the account may get its role later, and a container's restart changes neither.

use jiff::SignedDuration;
use standby_api::reasons::BackupReason;

use super::limits::{IDENTITY_RETRY_MAX_MINUTES, IDENTITY_RETRY_MIN_SECONDS};
use super::{Inputs, State};
use crate::model::TaskPod;
use crate::resources::backup::{Task, TaskObjects};
use crate::status::Aspect;

impl Inputs<'_> {
    /// Whether the pod of `task` has been unable to use its store for long enough to be recreated.
    pub(super) fn may_lack_identity(self, task: Task, pod: &TaskPod, wanted: &TaskObjects) -> bool {
        let (failure, condition) = match task {
            // An archiver that has listed the store has its identity, and may hold unsaved entries.
            Task::Archive if self.catalog().is_none() => (self.archiver_failure(), Aspect::Backups),
            // A restore or survey that is running may be making progress, so only one that has exited counts.
            Task::Survey | Task::SourceSurvey | Task::Restore
                if let Some(exit) = pod.exit.as_ref().filter(|_| !pod.running) =>
            {
                (
                    Some(State::reported(&exit.reason, &exit.message)),
                    Aspect::Restore,
                )
            }
            _ => return false,
        };
        let is_refused = matches!(
            failure.map(|failure| failure.reason),
            Some(BackupReason::AccessDenied | BackupReason::StoreUnreachable)
        );
        let age = self.moment.wall.duration_since(pod.created_at);
        wanted.account.is_some() && is_refused && age >= self.backoff(condition, pod)
    }

    /// How long `pod` may fail before it is recreated. It gets as long as the failure had lasted
    /// before its creation, so the wait doubles with each pod. The times come from the status, so
    /// a new leader continues the backoff.
    fn backoff(self, condition: Aspect, pod: &TaskPod) -> SignedDuration {
        let failing = self
            .previous_condition(condition)
            .filter(|found| found.status == "False");
        let since = failing.map_or(pod.created_at, |found| found.last_transition_time.0);
        pod.created_at.duration_since(since).clamp(
            SignedDuration::from_secs(IDENTITY_RETRY_MIN_SECONDS),
            SignedDuration::from_mins(IDENTITY_RETRY_MAX_MINUTES),
        )
    }
}
