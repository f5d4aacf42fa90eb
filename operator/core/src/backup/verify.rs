//! Runs a verification when one is due, and records its result.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::backup::{BackupStatus, Verification};
use standby_api::reasons::EventReason;

use super::limits::{
    CLOCK_SKEW_MAX_MINUTES, VERIFY_RETRY_HOURS, VERIFY_RUN_MAX_HOURS, VERIFY_START_MAX_MINUTES,
};
use super::{Inputs, Pass};
use crate::model::TaskPod;
use crate::resources::backup::{self, Task};
use crate::spec::backup::Archive;
use crate::status::fields::truncate_text;

impl Pass<'_> {
    pub(super) fn supervise_verification(
        &mut self,
        archive: &Archive,
        requested: Option<Timestamp>,
        status: &mut BackupStatus,
    ) {
        let inputs = self.inputs;
        if inputs.suspension().is_some() {
            status.verification_due_since = None;
            return self.delete(Task::Verify, "backups are suspended");
        }
        let wall = inputs.moment.wall;
        match inputs.pod(Task::Verify) {
            Some(pod) => self.collect_result(pod, status),
            None => discount_future_result(status, wall),
        }
        let scheduled = archive
            .verify
            .as_ref()
            .and_then(|schedule| schedule.last_due(wall));
        let due = due_time(scheduled, requested, status.verification.as_ref(), wall);
        let due = due.filter(|_| !status.bases.is_empty());
        let since = status.verification_due_since.take();
        status.verification_due_since = due.map(|_| since.unwrap_or(Time(wall)));
        // While the archiver cannot use the store, a verification would only repeat its error.
        let store_works = inputs
            .report()
            .is_some_and(|report| report.failure.is_none());
        if let Some(due) = due.filter(|_| store_works && inputs.pod(Task::Verify).is_none()) {
            let observation = inputs.observation;
            let bytes = observation.new_volume_bytes(&observation.cluster.desired, None);
            let objects = backup::verification(inputs.cluster, archive, due, bytes);
            self.create(Task::Verify, objects);
        }
    }

    /// Records a finished pod's result, and deletes the pod once the API server has that result.
    fn collect_result(&mut self, pod: &TaskPod, status: &mut BackupStatus) {
        let inputs = self.inputs;
        let Some(due) = pod.subject.as_ref().and_then(|text| text.parse().ok()) else {
            return self.delete(Task::Verify, "it names no due time");
        };
        let is_recorded = |status: &BackupStatus| {
            let last = status.verification.as_ref();
            last.is_some_and(|last| last.due.0 == due && last.time.0 >= pod.created_at)
        };
        let stored = inputs.facts.stored.as_ref();
        if stored.is_some_and(|stored| stored.backup.as_ref().is_some_and(is_recorded)) {
            return self.delete(Task::Verify, "its result is recorded");
        }
        if pod.host_down {
            return self.delete(Task::Verify, "its host is down");
        }
        // A pod that is being deleted was interrupted, which says nothing about the backup.
        if pod.deleting || is_recorded(status) {
            return;
        }
        let Some((succeeded, message)) = result(inputs, pod) else {
            return;
        };
        let time = Time(inputs.moment.wall.max(pod.created_at));
        if succeeded {
            status.last_verified = Some(time.clone());
            self.emit(EventReason::BackupVerified, &message);
        } else {
            self.emit(EventReason::VerificationFailed, &message);
        }
        status.verification = Some(Verification {
            due: Time(due),
            time,
            succeeded,
            message: truncate_text(&message),
        });
    }
}

/// A result that is dated in the future would suspend the schedule until then. Either its clock or
/// this one is wrong, so it satisfies no due time.
fn discount_future_result(status: &mut BackupStatus, wall: Timestamp) {
    let skew = SignedDuration::from_mins(CLOCK_SKEW_MAX_MINUTES);
    let is_future = |time: &Time| time.0.duration_since(wall) > skew;
    if let Some(last) = status
        .verification
        .as_mut()
        .filter(|last| is_future(&last.due))
    {
        last.due = Time(Timestamp::UNIX_EPOCH);
    }
}

/// The time for which a verification is due, if one is.
fn due_time(
    scheduled: Option<Timestamp>,
    requested: Option<Timestamp>,
    last: Option<&Verification>,
    wall: Timestamp,
) -> Option<Timestamp> {
    let due = scheduled.max(requested)?;
    let Some(last) = last else { return Some(due) };
    let retry_after = SignedDuration::from_hours(VERIFY_RETRY_HOURS);
    let retries = !last.succeeded && wall.duration_since(last.time.0).abs() >= retry_after;
    (due > last.due.0 || retries).then(|| due.max(last.due.0))
}

/// Whether the verification succeeded, and its message. `None` while it may still finish.
fn result(inputs: Inputs<'_>, pod: &TaskPod) -> Option<(bool, String)> {
    // The container decides, because a sidecar would keep the pod running.
    if let Some(exit) = &pod.exit {
        return Some((exit.succeeded, exit.message.clone()));
    }
    let limit = if pod.running {
        SignedDuration::from_hours(VERIFY_RUN_MAX_HOURS)
    } else {
        SignedDuration::from_mins(VERIFY_START_MAX_MINUTES)
    };
    let timed_out = inputs.moment.wall.duration_since(pod.created_at) >= limit;
    (pod.finished || timed_out).then(|| {
        let why = inputs.why_not_running(Task::Verify);
        let why = why.unwrap_or_else(|| format!("it ran for more than {VERIFY_RUN_MAX_HOURS} h"));
        (false, format!("the verification did not finish: {why}"))
    })
}
