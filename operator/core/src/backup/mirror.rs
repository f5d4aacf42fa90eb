//! Runs the pod that follows another etcd, and reports on it in `status.mirror` and `Restored`.

use standby_api::migration::{MirrorPhase, MirrorStatus};
use standby_api::reasons::{BackupReason as Reason, EventReason, Phase};
use standby_core::Micros;

use super::limits::{POLL_MS, REPORT_AGE_MAX_MS, TROUBLE_TOLERATED_MS};
use super::{Inputs, Pass, State};
use crate::model::MirrorReport;
use crate::resources::backup::{self, Task};
use crate::status::Aspect;
use crate::status::fields::{truncate, truncate_text};

/// The schema's maximum length of the source's version.
const VERSION_LENGTH_MAX: usize = 64;

impl<'a> Inputs<'a> {
    pub(super) fn mirror_report(self) -> Option<&'a MirrorReport> {
        let age_max = Micros::from_millis(REPORT_AGE_MAX_MS);
        let report = self.facts.mirror.as_ref();
        report.filter(|report| self.moment.now.since(report.at) <= age_max)
    }

    fn previous_mirror(self) -> Option<&'a MirrorStatus> {
        self.previous?.mirror.as_deref()
    }

    /// `None` until the cluster has started with the first copy.
    fn mirror_status(self) -> Option<MirrorStatus> {
        let has_begun = self.plan.start.continues_views()
            && self
                .observation
                .live_reports()
                .any(|report| report.storage.mirroring);
        let previous = self.previous_mirror().cloned();
        let mut status = previous.or_else(|| has_begun.then(MirrorStatus::default))?;
        status.lag_ms = None;
        let primary = self
            .observation
            .live_primary()
            .filter(|primary| primary.serving);
        let is_open = primary.map(|primary| !primary.storage.mirroring);
        // A forced promotion can lose the end of the cutover.
        if status.phase == MirrorPhase::Finished && is_open == Some(false) {
            status.phase = MirrorPhase::Starting;
        }
        // A mirror that has just started knows less than the last one did.
        let report = self.mirror_report();
        let report = report.filter(|report| report.status.phase != MirrorPhase::Starting);
        if let Some(report) = report.filter(|_| status.phase != MirrorPhase::Finished) {
            let new = &report.status;
            let version = new.source_version.as_deref();
            let version = version.map(|version| truncate(version, VERSION_LENGTH_MAX));
            status.source_version = version.or(status.source_version);
            status.source_revision = new.source_revision.or(status.source_revision);
            status.revision = new.revision.or(status.revision);
            status.thaw_command = new.thaw_command.as_deref().map(truncate_text);
            (status.phase, status.lag_ms) = (new.phase, new.lag_ms);
        }
        status.pause_ms = report
            .and_then(|report| report.status.pause_ms)
            .or(status.pause_ms);
        // A working mirror is about to report the end itself, with the last revision and the pause.
        if is_open == Some(true) && report.is_none_or(|report| report.failure.is_some()) {
            status.phase = MirrorPhase::Finished;
        }
        if status.phase == MirrorPhase::Finished {
            (status.lag_ms, status.thaw_command) = (None, None);
        }
        Some(status)
    }

    /// Why the mirror makes no progress, if it makes none.
    pub(super) fn mirror_trouble(self) -> Option<State> {
        let why = match self.mirror_report() {
            _ if self.plan.phase == Phase::Hibernated => "the cluster is hibernated".to_owned(),
            Some(MirrorReport {
                failure: Some((reason, message)),
                ..
            }) => {
                return Some(State::reported(reason, message));
            }
            Some(report) if report.status.phase != MirrorPhase::Starting => return None,
            Some(_) => "the mirror is connecting to the primary".to_owned(),
            None => {
                let why = self.why_not_running(Task::Mirror);
                why.unwrap_or_else(|| "the mirror does not report".to_owned())
            }
        };
        Some(State::fails(Reason::MirrorUnavailable, why))
    }
}

impl Pass<'_> {
    pub(super) fn supervise_mirror(&mut self, troubled_since: &mut Option<Micros>) {
        let inputs = self.inputs;
        let source = inputs.cluster.backups.followed();
        let Some((source, status)) =
            source.and_then(|source| Some((source, inputs.mirror_status()?)))
        else {
            return self.delete(Task::Mirror, "the cluster follows no etcd");
        };
        let mut state = progress(&status);
        self.announce(&status, &state);
        if status.phase == MirrorPhase::Finished {
            let stored = inputs.facts.stored.as_ref();
            if stored.is_some_and(|stored| stored.mirror.as_deref() == Some(&status)) {
                self.delete(Task::Mirror, "the cutover has finished");
            }
        } else if inputs.plan.phase == Phase::Hibernated {
            self.delete(Task::Mirror, "the cluster is hibernated");
            state = inputs.mirror_trouble().unwrap_or(state);
            *troubled_since = None;
        } else {
            let wanted = |cluster: &_| backup::mirror(cluster, source);
            self.keep_running(Task::Mirror, wanted, inputs.mirror_report().is_some());
            self.plan.requeue_after = Some(Micros::from_millis(POLL_MS));
            state = inputs.mirror_trouble().unwrap_or(state);
            self.stall_if_stuck(&state, troubled_since);
        }
        self.report(Aspect::Restore, &state);
        self.status.mirror = Some(Box::new(status));
    }

    /// Emits an Event whenever it changes which side accepts writes.
    fn announce(&mut self, status: &MirrorStatus, state: &State) {
        let before = self.inputs.previous_mirror().map(|mirror| mirror.phase);
        let before = before.unwrap_or_default();
        match status.phase {
            phase if phase == before => {}
            MirrorPhase::Finished => self.emit(EventReason::Restored, &state.message),
            MirrorPhase::Following if before.is_cutting_over() => {
                self.emit(EventReason::SourceThawed, "the source accepts writes again");
            }
            phase if phase.is_cutting_over() && !before.is_cutting_over() => {
                self.emit(EventReason::SourceFrozen, &state.message);
            }
            _ => {}
        }
    }

    /// Sets `Stalled` if the mirror keeps failing, unless the nodes have a problem of their own.
    fn stall_if_stuck(&mut self, state: &State, troubled_since: &mut Option<Micros>) {
        let now = self.inputs.moment.now;
        let works = matches!(state.reason, Reason::Mirroring | Reason::CuttingOver);
        *troubled_since = troubled_since.or(Some(now)).filter(|_| !works);
        let was_stalled = self.inputs.had(Aspect::Stall, Reason::RestoreFailed);
        let tolerated = Micros::from_millis(TROUBLE_TOLERATED_MS);
        let is_recent = !was_stalled && troubled_since.is_some_and(|at| now.since(at) < tolerated);
        let may_pass = matches!(
            state.reason,
            Reason::SourceRunning
                | Reason::MirrorUnavailable
                | Reason::SourceUnreachable
                | Reason::TargetUnreachable
        );
        if works || (may_pass && is_recent) || self.problems.has(Aspect::Stall) {
            return;
        }
        let message = truncate_text(&format!("{}: {}", state.reason, state.message));
        self.stall(&message);
        if !was_stalled {
            self.emit(EventReason::RestoreFailed, message);
        }
    }
}

/// The state of `Restored` while nothing fails.
fn progress(status: &MirrorStatus) -> State {
    match status.phase {
        MirrorPhase::Finished => State::holds(Reason::Restored, "the cutover has finished"),
        phase if phase.is_cutting_over() => State::fails(
            Reason::CuttingOver,
            "the source refuses writes until the cutover finishes; `kubectl standby cutover \
             --abort` undoes it",
        ),
        _ => State::fails(
            Reason::Mirroring,
            "the source's writes are being copied; `kubectl standby cutover` completes the move",
        ),
    }
}
