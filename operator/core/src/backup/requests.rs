//! The requests `standby.dev/backup` and `standby.dev/verify-backup`.
//!
//! A request's value only tells it from the previous one. It is due at the time at which the
//! operator accepted it, which its row in `status.orders` preserves, so the user's clock does not
//! matter.

use std::cmp::Reverse;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::backup::{ANNOTATION_BACKUP, ANNOTATION_VERIFY_BACKUP};
use standby_api::orders::short;
use standby_api::reasons::BackupReason;
use standby_api::{OrderOutcome, OrderStatus, names};

use super::limits::CORRECTION_MAX_MINUTES;
use super::{Inputs, Pass, State, TaskAction};
use crate::resources::backup::Task;
use crate::status::fields::truncate_text;
use crate::status::stored_row;

/// The requests that have no final outcome yet.
pub(super) struct Requests {
    base: Option<Request>,
    verification: Option<Request>,
}

struct Request {
    name: &'static str,
    value: String,
    due: Timestamp,
}

pub(super) type Verdict = (OrderOutcome, String);

impl Requests {
    pub(super) fn pending(inputs: Inputs<'_>) -> Self {
        let covered = inputs.catalog().map(|catalog| catalog.base_covers);
        let last = inputs
            .previous_backup()
            .and_then(|backup| backup.verification.as_ref());
        let running = inputs
            .pod(Task::Verify)
            .and_then(|pod| pod.subject.as_ref()?.parse().ok());
        let verified = last.map(|last| last.due.0).max(running);
        Self {
            base: Request::pending(inputs, short(ANNOTATION_BACKUP), covered),
            verification: Request::pending(inputs, short(ANNOTATION_VERIFY_BACKUP), verified),
        }
    }

    pub(super) fn base_due(&self) -> Option<Timestamp> {
        self.base.as_ref().map(|request| request.due)
    }

    pub(super) fn verification_due(&self) -> Option<Timestamp> {
        self.verification.as_ref().map(|request| request.due)
    }
}

impl Request {
    /// A new request is due after `satisfied`, so that earlier work cannot answer it, whatever the
    /// clocks say.
    fn pending(
        inputs: Inputs<'_>,
        name: &'static str,
        satisfied: Option<Timestamp>,
    ) -> Option<Self> {
        let mut given = inputs.observation.cluster.requests.given.iter();
        let value = &given
            .find(|request| request.name == name && request.error.is_none())?
            .value;
        let due = match stored_row(inputs.previous, name, value) {
            Some(row) if row.outcome == OrderOutcome::Accepted => row.time.0,
            Some(_) => return None,
            // The API server stores whole seconds. Rounding down would accept an older backup.
            None => {
                let after = inputs.moment.wall.max(satisfied.unwrap_or_default());
                Timestamp::from_second(after.as_second() + 1).ok()?
            }
        };
        let value = value.clone();
        Some(Self { name, value, due })
    }
}

impl Pass<'_> {
    pub(super) fn report_requests(&mut self, requests: &Requests) {
        if let Some(request) = &requests.base {
            let verdict = self.unless_hopeless(request.due, self.base_verdict(request.due));
            self.record(request, verdict);
        }
        if let Some(request) = &requests.verification {
            let verdict = self.unless_hopeless(request.due, self.verification_verdict(request.due));
            self.record(request, verdict);
        }
    }

    /// Replaces `verdict` by a refusal if the request cannot be carried out.
    fn unless_hopeless(&self, due: Timestamp, verdict: Verdict) -> Verdict {
        if self.inputs.cluster.backups.archive.is_none() {
            return (OrderOutcome::Refused, "spec.backup is not set".to_owned());
        }
        let waited = self.inputs.moment.wall.duration_since(due);
        let is_overdue =
            verdict.0 == OrderOutcome::Accepted && waited.as_mins() >= CORRECTION_MAX_MINUTES;
        let mistake = self.mistake().filter(|_| is_overdue);
        let cause = self.inputs.suspension().or(mistake);
        cause.map_or(verdict, |cause| (OrderOutcome::Refused, cause.message))
    }

    /// A failure that no retry ends, unless the archiver is being replaced after a correction.
    fn mistake(&self) -> Option<State> {
        let is_deletion = |action: &TaskAction| {
            matches!(
                action,
                TaskAction::Delete {
                    task: Task::Archive,
                    ..
                }
            )
        };
        let is_replaced =
            self.inputs.pod(Task::Archive)?.deleting || self.plan.actions.iter().any(is_deletion);
        let failure = self.inputs.archiver_failure().filter(|_| !is_replaced)?;
        matches!(
            failure.reason,
            BackupReason::BucketNotFound | BackupReason::InvalidConfiguration
        )
        .then_some(failure)
    }

    fn base_verdict(&self, due: Timestamp) -> Verdict {
        let inputs = self.inputs;
        let catalog = inputs
            .catalog()
            .filter(|catalog| catalog.base_covers >= due);
        if let Some(base) = catalog.and_then(|catalog| catalog.bases.last()) {
            let message = format!("base backup {} has {} bytes", base.name, base.bytes);
            return (OrderOutcome::Done, message);
        }
        let uploaded = inputs.report().and_then(|report| report.running_base_bytes);
        let message = match (self.obstacle(), uploaded) {
            (Some(obstacle), _) => obstacle,
            (None, Some(bytes)) => format!("uploading: {} MiB so far", bytes >> 20),
            (None, None) => "the base backup is starting".to_owned(),
        };
        (OrderOutcome::Accepted, message)
    }

    fn verification_verdict(&self, due: Timestamp) -> Verdict {
        let backup = self.status.backup.as_ref();
        let last = backup.and_then(|backup| backup.verification.as_ref());
        let message = match last.filter(|last| last.due.0 >= due) {
            Some(last) if last.succeeded => return (OrderOutcome::Done, last.message.clone()),
            Some(last) => return (OrderOutcome::Refused, last.message.clone()),
            None => self.obstacle(),
        };
        let message = message.or_else(|| self.inputs.why_not_running(Task::Verify));
        let message = message.unwrap_or_else(|| "restoring and comparing".to_owned());
        (OrderOutcome::Accepted, message)
    }

    /// Why the archiver cannot work, if it cannot.
    fn obstacle(&self) -> Option<String> {
        let why = match self.inputs.report() {
            Some(_) => &self.inputs.archiver_failure()?.message,
            None => "the archiver does not report; see the condition BackedUp",
        };
        Some(format!("waiting: {why}"))
    }

    fn record(&mut self, request: &Request, (outcome, reason): Verdict) {
        let time = match outcome {
            OrderOutcome::Accepted => request.due,
            _ => request.due.max(self.inputs.moment.wall),
        };
        self.put_row(OrderStatus {
            order: request.name.to_owned(),
            value: request.value.clone(),
            outcome,
            reason: truncate_text(&reason),
            time: Time(time),
        });
    }

    pub(super) fn put_row(&mut self, new: OrderStatus) {
        let rows = &mut self.status.orders;
        rows.retain(|row| row.order != new.order || row.value != new.value);
        // The row is the request's only record, so it must not be the one that is dropped.
        rows.truncate(names::ORDERS_MAX - 1);
        rows.push(new);
        rows.sort_by_key(|row| Reverse(row.time.0));
    }
}
