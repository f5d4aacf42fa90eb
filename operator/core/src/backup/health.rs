//! The conditions `BackedUp` and `EarlierArchive`.

use standby_api::backup::BackupStatus;
use standby_api::reasons::{BackupReason as Reason, EventReason};
use standby_core::Micros;

use super::limits::{LAG_TOLERATED_MS, TROUBLE_TOLERATED_MS};
use super::{Inputs, Pass, State};
use crate::model::Recorded;
use crate::resources::backup::{self, Task};
use crate::spec::backup::Archive;
use crate::status::Aspect;

impl Pass<'_> {
    pub(super) fn report_health(
        &mut self,
        archive: &Archive,
        backup: &BackupStatus,
        troubled_since: &mut Option<Micros>,
    ) {
        let inputs = self.inputs;
        let now = self.inputs.moment.now;
        let mut state = evaluate(inputs, archive, backup);
        let may_pass = matches!(
            state.reason,
            Reason::ArchiverUnavailable | Reason::SourceUnreachable | Reason::StoreUnreachable
        ) || inputs.observation.recorded == Recorded::Unknown;
        *troubled_since = may_pass.then(|| troubled_since.unwrap_or(now));
        let tolerated = Micros::from_millis(TROUBLE_TOLERATED_MS);
        let is_tolerated = troubled_since.is_some_and(|since| now.since(since) < tolerated);
        let previous = inputs.previous_condition(Aspect::Backups);
        match previous {
            Some(previous) if is_tolerated => {
                return self.problems.set(Aspect::Backups, State::stored(previous));
            }
            // Backups were just turned on, so the archiver has had no time to start.
            None if is_tolerated && state.reason == Reason::ArchiverUnavailable => {
                state.reason = Reason::AwaitingFirstBackup;
            }
            _ => {}
        }
        if !self.report(Aspect::Backups, &state) {
            return;
        }
        match state.reason {
            Reason::Archiving => self.emit(EventReason::Archiving, state.message),
            // A failed verification has an Event of its own.
            Reason::Suspended
            | Reason::Suspending
            | Reason::AwaitingFirstBackup
            | Reason::VerificationFailed => {}
            reason => self.emit(
                EventReason::BackupFailing,
                format!("{reason}: {}", state.message),
            ),
        }
    }

    /// Sets the condition `EarlierArchive`. Without it, a cluster that was deleted and created again
    /// would look healthy although it lacks its data.
    pub(super) fn report_earlier_archive(&mut self, archive: &Archive) {
        let inputs = self.inputs;
        let Some(report) = inputs.report().filter(|report| report.catalog.is_some()) else {
            if let Some(previous) = inputs.previous_condition(Aspect::EarlierArchive) {
                let state = State::fails(Reason::ArchiveIgnored, &previous.message);
                self.problems.set(Aspect::EarlierArchive, state);
            }
            return;
        };
        let Some(newest) = report.unrelated.last() else {
            return;
        };
        let namespace = &inputs.cluster.namespace;
        let name = &inputs.cluster.name;
        let message = format!(
            "{} also holds the backups of another cluster named {name}, whose data this one lacks \
             (ID {}); `kubectl standby restore NEW-NAME -n {namespace} --from {name} --cluster-id \
             {newest} --apply` restores them into a new cluster",
            backup::location(inputs.cluster, &archive.store),
            report.unrelated.join(", "),
        );
        let state = State::fails(Reason::ArchiveIgnored, message);
        if self.report(Aspect::EarlierArchive, &state) {
            self.emit(EventReason::EarlierArchive, state.message);
        }
    }
}

/// The most fundamental problem, if there is one.
fn evaluate(inputs: Inputs<'_>, archive: &Archive, backup: &BackupStatus) -> State {
    if let Some(state) = inputs.suspension() {
        return state;
    }
    let Some(report) = inputs.report() else {
        let prerequisite = inputs.prerequisite();
        return prerequisite.unwrap_or_else(|| unavailable(inputs));
    };
    if let Some(failure) = inputs.archiver_failure() {
        return failure;
    }
    if report.catalog.is_none() {
        let message = "the archiver has not listed the store yet";
        return State::fails(Reason::StoreUnreachable, message);
    }
    if backup.bases.is_empty() {
        let message = "the first base backup is not complete";
        return State::fails(Reason::AwaitingFirstBackup, message);
    }
    if report.gap {
        let message = "writes were not archived in time; the cluster is covered again once the \
                       next base backup is complete";
        return State::fails(Reason::ArchiveGap, message);
    }
    let interval_ms = archive.interval.as_secs().saturating_mul(1_000);
    let lag_ms = backup.lag_ms.unwrap_or_default();
    if lag_ms > interval_ms + LAG_TOLERATED_MS {
        let message = format!("the last {} s of writes are not archived", lag_ms / 1_000);
        return State::fails(Reason::ArchiveLagging, message);
    }
    if let Some(failed) = backup
        .verification
        .as_ref()
        .filter(|verification| !verification.succeeded)
    {
        return State::fails(Reason::VerificationFailed, &failed.message);
    }
    let message = format!("writes are archived to {}", archive.store.url);
    match &report.damage {
        Some(damage) => State::holds(
            Reason::Archiving,
            format!("{message}, but a backup is damaged: {damage}"),
        ),
        None => State::holds(Reason::Archiving, message),
    }
}

fn unavailable(inputs: Inputs<'_>) -> State {
    let message = inputs.why_not_running(Task::Archive).unwrap_or_else(|| {
        let name = Task::Archive.pod_name(&inputs.cluster.name);
        format!("pod {name} does not report; check its log, and that the operator may reach it")
    });
    State::fails(Reason::ArchiverUnavailable, message)
}
