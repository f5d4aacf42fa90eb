//! The state machine of one reconcile pass.

use std::mem;
use std::sync::Arc;

use standby_api::StandbyView;
use standby_api::names::ANNOTATION_PREFIX_ROTATE;
use standby_api::reasons::{EventReason, Phase};
use standby_core::{Micros, View, ViewChange};

use super::api_call::{ApiFailure, FailureKind, Urgency};
use super::endpoint::{CachedSlices, Endpoint, Publication, address_families};
use super::messages::{Effect, Input, Report, Requeue, Step};
use super::node_commands::NodeCommands;
use super::record::{self, RecordError, ViewRecord};
use super::round::Round;
use super::view_freshness::{self, ViewHints};
use super::{Reconciler, limits};
use crate::model::{Aspect, Event, Moment, Observation, Recorded};
use crate::plan::{Plan, plan};
use crate::resources::endpoint_slice::Family;
use crate::resources::view::{is_left_over, was_recorded_for};
use crate::tracker::{Impact, Writer};

/// The input that a pass is waiting for.
#[derive(Clone, Debug, Default)]
pub(super) enum Stage {
    /// No pass is running.
    #[default]
    Idle,
    /// The live view, before the first plan.
    Refreshing { started: Micros },
    /// An observation.
    Observing,
    /// The live view, because there is no object to base the planned write on.
    ReadingForWrite(Arc<Round>),
    /// The response to a view write.
    Writing(Arc<Round>, ViewChange),
    /// The live view, after the plan was superseded.
    Rereading,
    /// Confirmation that the driver has scheduled background work.
    Scheduling(Arc<Round>),
}

type ViewResult = Result<Option<Box<StandbyView>>, ApiFailure>;

/// Why reading or writing the view failed.
#[derive(Debug, thiserror::Error)]
enum ViewFailure {
    #[error("{}", .0.message)]
    Api(ApiFailure),
    #[error(transparent)]
    Record(#[from] RecordError),
}

impl Reconciler {
    /// Advances the loop by one input and returns the effects to execute, in order.
    ///
    /// # Panics
    /// If `input` is not the one that the previous effects asked for.
    pub fn handle(&mut self, input: Input, moment: Moment) -> Vec<Effect> {
        let now = moment.now;
        match (mem::take(&mut self.stage), input) {
            (Stage::Idle, Input::Start(hints)) => self.start(hints, now),
            (Stage::Idle, Input::StartFailed(error)) => self.abort(error),
            (Stage::Idle, Input::EndpointWritten(family, result)) => {
                self.on_endpoint_written(family, result, now);
            }
            (Stage::Refreshing { started }, Input::ViewRead { result, watermark }) => {
                self.on_refreshed(result, watermark.as_ref(), started, moment);
            }
            (Stage::Observing, Input::Observed(observation, slices)) => {
                self.on_observed(*observation, &slices, moment);
            }
            (Stage::ReadingForWrite(round), Input::ViewRead { result, .. }) => match result {
                Ok(object) => self.write_view(round, object.map(|object| *object), moment),
                Err(failure) => self.on_write_failed(ViewFailure::Api(failure), now),
            },
            (Stage::Writing(round, change), Input::ViewWritten(result)) => {
                self.on_view_written(&round, change, result, moment);
            }
            (Stage::Rereading, Input::ViewRead { result, .. }) => self.on_reread(result, moment),
            (Stage::Scheduling(round), Input::BackgroundScheduled { deferred }) => {
                self.requeue(&round, deferred, now);
            }
            (stage, input) => panic!("unexpected input {input:?} in stage {stage:?}"),
        }
        mem::take(&mut self.effects)
    }

    fn start(&mut self, mut hints: ViewHints, now: Micros) {
        if self.spec.cluster().is_none() {
            self.emit_spec_error();
            let retry = Requeue::after(Micros::from_millis(limits::RETRY_MAX_MS));
            self.effects.push(Effect::Requeue(retry));
            return;
        }
        (self.rounds, self.write_failed) = (0, false);
        // The nodes of a closed site follow another site's views.
        hints
            .adopted_epoch
            .take_if(|_| self.record.closure().is_some());
        if self.tracker.slow_moves.needs_api_check
            || view_freshness::needs_live_read(&self.recorded, hints, self.confirmed_at, now)
        {
            let urgency = if self.confirmed_at.is_some() || self.was_monitored {
                Urgency::Failover
            } else {
                Urgency::Takeover
            };
            self.read_view(urgency, Stage::Refreshing { started: now });
        } else {
            self.observe(now);
        }
    }

    /// Ends a pass that failed before its first plan.
    fn abort(&mut self, error: String) {
        self.report(Report::StepFailed(Step::Prepare, error));
        self.back_off();
    }

    fn read_view(&mut self, urgency: Urgency, stage: Stage) {
        self.record.take_object();
        self.stage = stage;
        self.effects.push(Effect::ReadView(urgency));
    }

    /// Stores the result of a live read as the recorded view.
    fn accept_view(&mut self, result: ViewResult, moment: Moment) -> Result<(), ViewFailure> {
        let object = result.map_err(ViewFailure::Api)?.map(|object| *object);
        // A predecessor's view would count as proof that this cluster has had one, and prevent its restore.
        let cluster = self.spec.cluster().expect("a pass starts only with a spec");
        let object = object.filter(|object| !is_left_over(cluster, object));
        if let Some(object) = &object {
            self.record.is_own |= was_recorded_for(cluster, object);
            self.recover_failover(object, moment);
            self.load_slow_moves(object);
        }
        self.recorded = self.record.on_read(object, moment.wall)?;
        Ok(())
    }

    fn on_refreshed(
        &mut self,
        result: ViewResult,
        watermark: Option<&View>,
        started: Micros,
        moment: Moment,
    ) {
        let took = result.is_ok().then(|| moment.now.since(started));
        self.tracker.slow_moves.api_checked(took, moment.now);
        if let Err(failure) = self.accept_view(result, moment) {
            return self.abort(failure.to_string());
        }
        // The watermark predates the read, so a live view below it was restored from a backup (V10).
        if let Some(view) = watermark {
            self.tracker.observe_recorded_view(view);
        }
        self.confirmed_at = Some(started);
        self.observe(moment.now);
    }

    /// Starts a round.
    fn observe(&mut self, now: Micros) {
        self.rounds += 1;
        self.confirm_write(now);
        self.update_site_role();
        self.stage = Stage::Observing;
        self.effects.push(Effect::Observe);
    }

    /// Accounts for the last view write once that view is seen recorded. The write's response may have been
    /// late or lost, and a failover must appear in the status, Events and metrics regardless.
    fn confirm_write(&mut self, now: Micros) {
        let Recorded::View(view) = &self.recorded else {
            return;
        };
        let is_recorded = |round: &mut Arc<Round>| {
            let planned = round.plan.view_to_record();
            planned.is_some_and(|(next, _)| next.agrees_with(view))
        };
        let Some(round) = self.unconfirmed_write.take_if(is_recorded) else {
            return;
        };
        self.tracker.view_recorded(view, now);
        self.report(Report::ViewConfirmed);
        if matches!(round.plan.phase, Phase::FailingOver | Phase::SwitchingOver) {
            let failover = self.tracker.failover.as_ref();
            self.report(Report::PrimaryChanged(
                failover.map(|failover| failover.reason),
            ));
        }
        let raised = round.plan.raised_level.map(|level| {
            let message =
                format!("the format level is {level}; older images cannot open the volumes");
            Event::new(EventReason::FormatLevelRaised, message)
        });
        self.emit_all(&raised);
        let planned = round.plan.view_to_record();
        if planned.is_some_and(|(_, precondition)| precondition.is_recovery()) {
            // The read-write slice was restored along with the view.
            self.invalidate_endpoints();
        }
        self.emit_plan_events(&round.plan);
    }

    fn on_observed(&mut self, mut observation: Observation, slices: &CachedSlices, moment: Moment) {
        let now = moment.now;
        self.spec.note_open_pods(&observation);
        self.spec.infer_last_healthy(&mut observation);
        // The stored status tells a new leader too that a hibernation has begun.
        let has_begun = self.status.as_ref().is_some_and(|status| {
            Aspect::Change.had(Phase::Hibernating, status)
                || Aspect::Writes.had(Phase::Hibernating, status)
                || Aspect::Writes.had(Phase::Hibernated, status)
        });
        self.spec.review_hibernation(&mut observation, has_begun);
        let limit = Micros::from_millis(crate::limits::TRIAL_OUTAGE_MS);
        let is_refused = |name: &&String| {
            let since = self.tracker.refusals.pod_refused_since(name);
            since.is_some_and(|since| now.since(since) >= limit)
        };
        let cluster = &mut observation.cluster;
        cluster.refused_pod = cluster.wanted.iter().find(is_refused).cloned();
        self.tracker.observe(&observation, now);
        let plan = plan(&observation, &mut self.tracker, now);
        self.spec.record_trials(&observation, &plan);
        if self.spec.follow_start(&observation, &plan) {
            self.effects.push(Effect::Wake);
        }
        // The losses and the level of an earlier cluster's view do not apply to new volumes.
        if plan.start.needs_new_volumes() && observation.recorded == Recorded::Absent {
            self.record = ViewRecord::default();
        }
        let round = Arc::new(Round { observation, plan });
        self.effects.push(Effect::Planned(round.clone()));
        let commands = NodeCommands::from_round(&round, &self.tracker);
        self.effects
            .extend(commands.map(Box::new).map(Effect::CommandNodes));
        for family in address_families(&round.observation, slices) {
            self.publish_endpoint(&round, family, slices, now);
        }

        let may_write = !self.write_failed && self.rounds <= limits::VIEW_WRITES_PER_PASS_MAX;
        if !may_write || round.plan.view_to_record().is_none() {
            return self.finish(round, now);
        }
        self.unconfirmed_write = Some(round.clone());
        match self.record.take_object() {
            Some(object) => self.write_view(round, Some(object), moment),
            None => self.read_view(Urgency::Failover, Stage::ReadingForWrite(round)),
        }
    }

    fn publish_endpoint(
        &mut self,
        round: &Round,
        family: Family,
        slices: &CachedSlices,
        now: Micros,
    ) {
        let Some(endpoint) = Endpoint::from_round(round, family) else {
            return;
        };
        let had_failover = self.tracker.failover.is_some();
        let publisher = self.endpoints.entry(family).or_default();
        match publisher.publish(endpoint, slices, had_failover, now) {
            Publication::Skip => {}
            Publication::Write(write) => self.effects.push(Effect::PublishEndpoint(write)),
            Publication::Overwritten => {
                // As after a conflict, another operator may have recorded a newer view.
                self.recorded = Recorded::Unknown;
                self.report(Report::EndpointOverwritten);
                self.effects.push(Effect::Wake);
            }
        }
    }

    fn on_endpoint_written(
        &mut self,
        family: Family,
        result: Result<Option<String>, ApiFailure>,
        now: Micros,
    ) {
        let writer = Writer::ReadWriteSlice(family);
        let mut all = self.endpoints.iter();
        let is_last = !all.any(|(other, publisher)| *other != family && publisher.is_writing());
        let publisher = self.endpoints.entry(family).or_default();
        match result {
            Ok(version) => {
                self.tracker.refusals.clear(writer);
                if let Some(primary) = publisher.on_written(version, now).filter(|_| is_last) {
                    self.tracker.endpoint_published(primary, now);
                }
            }
            Err(failure) => {
                publisher.on_failed(failure.kind, now);
                if let Some(message) = failure.refusal() {
                    let refusals = &mut self.tracker.refusals;
                    refusals.refused(writer, publisher.impact(), message, now);
                }
                // Another operator may have recorded a newer view. Read it before writing the slice again.
                if failure.kind == FailureKind::Conflict {
                    self.recorded = Recorded::Unknown;
                }
                self.report(Report::StepFailed(Step::Publish, failure.message));
                self.emit_all(&failure.event);
            }
        }
    }

    /// Writes the round's view on top of `current`, if that is what the plan assumed.
    fn write_view(&mut self, round: Arc<Round>, current: Option<StandbyView>, moment: Moment) {
        let cluster = self.spec.cluster().expect("a pass starts only with a spec");
        let (next, precondition) = round.plan.view_to_record().expect("the plan has a view");
        let losses = &round.observation.losses;
        match record::prepare_write(cluster, current, next, precondition, losses) {
            Ok((mut write, change)) => {
                write.raise_level(round.plan.raised_level.unwrap_or(round.observation.level()));
                self.store_failover(&mut write, next, moment);
                self.store_slow_moves(&mut write, next, moment.wall);
                self.stage = Stage::Writing(round, change);
                self.effects.push(Effect::WriteView(write));
            }
            Err(RecordError::Superseded) => self.on_superseded(),
            Err(error) => self.on_write_failed(error.into(), moment.now),
        }
    }

    fn on_view_written(
        &mut self,
        round: &Round,
        change: ViewChange,
        result: Result<Box<StandbyView>, ApiFailure>,
        moment: Moment,
    ) {
        let now = moment.now;
        let stored = match result {
            Ok(stored) => *stored,
            Err(failure) => {
                return match failure.kind {
                    FailureKind::Conflict | FailureKind::NotFound => self.on_superseded(),
                    FailureKind::Rejected | FailureKind::NoResponse => {
                        self.on_write_failed(ViewFailure::Api(failure), now);
                    }
                };
            }
        };
        self.load_slow_moves(&stored);
        let view = match self.record.on_written(stored, moment.wall) {
            Ok(view) => view,
            Err(error) => return self.on_write_failed(error.into(), now),
        };
        self.record.is_own = true;
        self.recorded = Recorded::View(view.clone());
        self.confirmed_at = Some(now);
        let why = round.plan.why.clone();
        self.report(Report::ViewRecorded { view, change, why });
        self.observe(now);
    }

    fn on_superseded(&mut self) {
        self.report(Report::PlanSuperseded);
        self.read_view(Urgency::Failover, Stage::Rereading);
    }

    fn on_reread(&mut self, result: ViewResult, moment: Moment) {
        if let Err(failure) = self.accept_view(result, moment) {
            self.mark_write_failed(&failure);
        }
        self.observe(moment.now);
    }

    fn on_write_failed(&mut self, failure: ViewFailure, now: Micros) {
        self.mark_write_failed(&failure);
        if let ViewFailure::Api(failure) = failure {
            if let Some(message) = failure.refusal() {
                let refusals = &mut self.tracker.refusals;
                refusals.refused(Writer::View, Impact::Indirect, message, now);
            }
            self.emit_all(&failure.event);
        }
        self.observe(now);
    }

    /// The write may or may not have taken effect. Only a live read in the next pass can tell.
    fn mark_write_failed(&mut self, failure: &ViewFailure) {
        self.recorded = Recorded::Unknown;
        self.write_failed = true;
        self.report(Report::StepFailed(Step::Record, failure.to_string()));
    }

    /// Continues after the last round of a pass.
    fn finish(&mut self, round: Arc<Round>, now: Micros) {
        if !self.write_failed {
            self.tracker.refusals.clear(Writer::View);
        }
        if self.tracker.slow_moves.needs_api_check {
            self.effects.push(Effect::Wake);
        }
        self.report_completed_failover();
        self.emit_plan_events(&round.plan);
        if self.tracker.failover_has_priority(round.plan.phase, now) {
            let poll = Micros::from_millis(limits::BACKGROUND_DEFERRED_POLL_MS);
            return self.requeue(&round, Some(poll), now);
        }
        let actions = self.background.due_actions(&round, &self.spec, now);
        self.stage = Stage::Scheduling(round.clone());
        let schedule = Effect::ScheduleBackground { round, actions };
        self.effects.push(schedule);
    }

    /// Ends a pass. `deferred` is the time until background work that was not started should be reconsidered.
    fn requeue(&mut self, round: &Round, deferred: Option<Micros>, now: Micros) {
        if self.write_failed {
            return self.back_off();
        }
        self.retry.succeeded();
        let publishers = self.endpoints.values_mut();
        let retries = [
            deferred,
            publishers
                .filter_map(|publisher| publisher.retry_in(now))
                .min(),
            self.background.retry_in(now),
        ];
        let retries = retries.into_iter().flatten();
        let after = retries.fold(round.plan.requeue_after, Micros::min);
        let requeue = Requeue::watching(&round.observation, after);
        self.effects.push(Effect::Requeue(requeue));
    }

    fn back_off(&mut self) {
        let retry = Requeue::after(self.retry.next_delay());
        self.effects.push(Effect::Requeue(retry));
    }

    fn report(&mut self, report: Report) {
        self.effects.push(Effect::Report(report));
    }

    fn report_completed_failover(&mut self) {
        let Some(failover) = &self.tracker.failover else {
            return;
        };
        if failover.synchronous.is_some() && self.reported_failover != Some(failover.from) {
            self.reported_failover = Some(failover.from);
            self.report(Report::FailoverCompleted(failover.clone()));
        }
    }

    fn emit_plan_events(&mut self, plan: &Plan) {
        self.emit_spec_error();
        if self
            .spec
            .cluster()
            .is_some_and(|cluster| cluster.lacks_cpu_request())
        {
            let message = "spec.resources has no CPU request, so the nodes get almost no CPU on a busy host, \
                           and failovers take longer; set spec.resources.requests.cpu";
            self.emit_all([&Event::new(EventReason::NoCpuRequest, message)]);
        }
        let declarations = self
            .spec
            .specified()
            .and_then(|spec| spec.declarations.as_ref());
        if let Some(name) = declarations.and_then(|all| all.unknown_rotation.as_ref()) {
            let message = format!(
                "{ANNOTATION_PREFIX_ROTATE}{name}: spec.etcd.users has no user {name}, so no \
                 certificate is replaced; correct or remove the annotation"
            );
            self.emit_all([&Event::new(EventReason::RequestRefused, message)]);
        }
        self.emit_all(&plan.events);
    }

    fn emit_spec_error(&mut self) {
        let error = self.spec.error();
        let event = error.map(|message| Event::new(EventReason::Invalid, message));
        self.emit_all(&event);
    }

    fn emit_all<'a>(&mut self, events: impl IntoIterator<Item = &'a Event>) {
        for event in events {
            if self.should_emit(event) {
                self.effects.push(Effect::Emit(event.clone()));
            }
        }
    }
}
