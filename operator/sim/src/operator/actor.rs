//! Drives the real [`Reconciler`] with simulated I/O. Where the operator awaits an API call, the
//! pass is suspended here until the response event arrives.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use standby_api::reasons::Phase;
use standby_api::{GroupStatus, StandbyCluster, StandbyClusterStatus, StandbyView};
use standby_core::Micros;
use standby_operator_core::model::{
    ClusterFacts, Moment, NodeReport, PlannedAction, check_record, cluster_facts,
};
use standby_operator_core::reconciler::limits::REAPPLY_INTERVAL_MS;
use standby_operator_core::reconciler::{
    ApiFailure, CachedSlices, Effect, Input, Reconciler, Report, Requeue, Round, SpecContext,
    ViewHints,
};
use standby_operator_core::resources::endpoint_slice::Family;
use standby_operator_core::spec::validate::{Settings, ValidatedCluster};
use standby_operator_core::status::status;

use super::OperatorEvent;
use super::background::Batch;
use super::observe::FirstSeen;
use super::stream::NodeStream;
use crate::invariants::{self, Invariant};
use crate::mutant::AnyMutant;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::World;

/// Time from the end of a pass until the actor checks whether another one is due.
const PASS_GAP: Time = 50;
/// Maximum interval between writes of the groups' status.
const STATUS_INTERVAL: Time = 10 * SECOND;

/// An operator's state for the cluster.
#[derive(Debug, Default)]
pub struct Actor {
    pub(super) reconciler: Reconciler,
    /// Streams by pod.
    pub(super) streams: BTreeMap<String, NodeStream>,
    pub(super) seen: FirstSeen,
    /// The running batch of background actions.
    pub(super) batch: Option<Batch>,
    /// The view object whose write is in flight.
    pub(super) writing: Option<Box<StandbyView>>,
    /// The latest round, and when it was planned.
    pub(super) round: Option<(Arc<Round>, Micros)>,
    /// The last plan's phase and reason, and when that phase was entered.
    pub phase: Option<(Phase, String, Time)>,
    /// The `StandbyCluster` whose spec was loaded last.
    resource: Option<Rc<StandbyCluster>>,
    /// The spec in effect when `facts` was derived.
    spec: Option<Arc<ValidatedCluster>>,
    /// The planner's input derived from it.
    pub(super) facts: Option<ClusterFacts>,
    /// Results that wait for the current pass to end.
    done: Vec<Done>,
    /// When the groups' status was last written.
    status_written_at: Time,
    in_pass: bool,
    /// Another pass has been requested.
    woken: bool,
    /// What the idle actor waits for, and its deadline.
    requeue: Option<(Requeue, Micros)>,
    /// Invalidates timers that were scheduled earlier.
    stamp: u64,
}

/// The result of work that runs concurrently with passes.
#[derive(Debug)]
pub(super) enum Done {
    Endpoint(Result<Option<String>, ApiFailure>),
    /// The actions of a batch if all of them succeeded.
    Batch(Option<Vec<PlannedAction>>),
}

impl Actor {
    /// A summary for failure reports.
    pub fn describe(&self) -> String {
        let phase = &self.phase;
        let in_pass = self.in_pass;
        let batch = &self.batch;
        format!("{phase:?}, in a pass: {in_pass}, background: {batch:?}")
    }

    /// The cluster's status; `None` before the first plan.
    pub fn status(&self) -> Option<StandbyClusterStatus> {
        let (round, now) = self.round.as_ref()?;
        let Round { observation, plan } = &**round;
        let now = *now;
        let wall = observation.wall;
        let tracker = self.reconciler.tracker();
        let moment = Moment { now, wall };
        Some(status(observation, plan, tracker, None, None, moment))
    }

    /// The latest observation and plan.
    pub fn round(&self) -> Option<&Round> {
        self.round.as_ref().map(|(round, _)| &**round)
    }

    /// The last report from the pod `name`.
    pub fn last_report(&self, name: &str) -> Option<&NodeReport> {
        self.streams.get(name)?.link.report()
    }

    /// Prepares for the first pass as the leader, which keeps only the streams.
    pub(super) fn take_over(&mut self) {
        self.reconciler.take_over();
        self.resource = None;
    }

    /// Forgets the spec, after the streams have been closed.
    pub(super) fn stop_monitoring(&mut self) {
        (self.reconciler, self.resource) = (Reconciler::default(), None);
    }

    /// Loads the spec if the resource has changed.
    pub(super) fn load_spec(
        &mut self,
        resource: Rc<StandbyCluster>,
        groups: &[GroupStatus],
        committed: Option<&standby_api::CommittedStatus>,
        moment: Moment,
    ) {
        let known = self.resource.as_ref();
        if known.is_some_and(|known| Rc::ptr_eq(known, &resource)) {
            return;
        }
        let context = SpecContext {
            settings: &Settings {
                node_image: "standby-node".into(),
                operator_namespace: "operators".into(),
                version: "0".into(),
                ..Settings::default()
            },
            adopted_id: &|| None,
            highest_serial: &|| 0,
            name_conflict: &|_| None,
        };
        let mut with_status = (*resource).clone();
        with_status.status =
            (!groups.is_empty() || committed.is_some()).then(|| StandbyClusterStatus {
                replica_groups: groups.to_vec(),
                committed: committed.cloned().map(Box::new),
                ..Default::default()
            });
        self.reconciler
            .load_spec(&with_status, None, &context, moment);
        (self.resource, self.spec) = (Some(resource), None);
        self.update_facts();
    }

    /// Follows the spec in effect, which also changes when a node becomes healthy with a new one.
    pub(super) fn update_facts(&mut self) {
        let cluster = self.reconciler.spec().cluster();
        if self.spec.is_none() || cluster.map(Arc::as_ptr) != self.spec.as_ref().map(Arc::as_ptr) {
            let both = cluster.zip(self.resource.as_ref());
            self.facts = both.map(|(cluster, resource)| cluster_facts(cluster, resource));
            self.spec = cluster.cloned();
        }
    }
}

impl<W: Workload> World<W> {
    /// The actor of operator `which`, if it runs. A fault can kill it in the middle of a pass.
    pub(super) fn actor(&mut self, which: usize) -> Option<&mut Actor> {
        self.operators[which].actor.as_deref_mut()
    }

    /// Requests a pass.
    pub fn wake(&mut self, which: usize) {
        let operator = &self.operators[which];
        if !operator.leading && !operator.is_suspended() && !self.profile.early_takeover {
            return;
        }
        let Some(actor) = self.actor(which).filter(|actor| !actor.woken) else {
            return;
        };
        actor.woken = true;
        if !actor.in_pass {
            let latency = self.rng.between(50, 400);
            self.schedule_reconcile(which, latency);
        }
    }

    /// Delivers a result before the next pass, and requests that pass.
    pub(super) fn deliver_to_actor(&mut self, which: usize, done: Done) {
        if let Some(actor) = self.actor(which) {
            actor.done.push(done);
            self.wake(which);
        }
    }

    fn schedule_reconcile(&mut self, which: usize, after: Time) {
        let Some(actor) = self.actor(which) else {
            return;
        };
        actor.stamp += 1;
        let event = OperatorEvent::Reconcile(actor.stamp);
        self.schedule_for_operator(which, after, event);
    }

    /// Starts a pass if one is due. Otherwise sets the timer again.
    pub(super) fn reconcile(&mut self, which: usize, stamp: u64) {
        let now = self.operator_now(which);
        let Some(actor) = self.actor(which).filter(|actor| actor.stamp == stamp) else {
            return;
        };
        if !actor.woken
            && let Some((requeue, deadline)) = &actor.requeue
        {
            let alive = requeue.alive.iter();
            let streams = alive.filter_map(|name| actor.streams.get(name));
            let lost_at = streams.map(|stream| stream.link.lost_at(now, &requeue.thresholds));
            if let Some(sleep) = Requeue::sleep_time(*deadline, lost_at, now) {
                return self.schedule_reconcile(which, sleep.0);
            }
        }
        actor.woken = false;
        for done in std::mem::take(&mut actor.done) {
            self.on_done(which, done, now);
        }
        if self.operators[which].leading {
            self.start_pass(which);
        } else if self.operators[which].is_suspended() {
            self.withdraw_commands(which);
        } else {
            self.monitor(which);
        }
    }

    fn on_done(&mut self, which: usize, done: Done, now: Micros) {
        match done {
            Done::Endpoint(result) => self.drive(which, Input::EndpointWritten(Family::V4, result)),
            Done::Batch(executed) => {
                if let Some(actor) = self.actor(which) {
                    let background = actor.reconciler.background();
                    background.finish(executed.is_some(), executed.unwrap_or_default(), now);
                }
            }
        }
    }

    fn start_pass(&mut self, which: usize) {
        let moment = self.operator_moment(which);
        let operator = &mut self.operators[which];
        let resource = operator.cache.cluster.1.clone();
        let resource = resource.filter(|_| operator.listed);
        let (Some(actor), Some(resource)) = (&mut operator.actor, resource) else {
            return;
        };
        actor.load_spec(
            resource,
            &self.api.group_status,
            self.api.committed_status.as_deref(),
            moment,
        );
        actor.in_pass = true;
        let streams = actor.streams.values();
        let reports = streams.filter_map(|stream| stream.link.report());
        let hints = ViewHints {
            cached_epoch: operator.cache.view.1.as_ref().map(|view| view.epoch),
            adopted_epoch: reports.map(NodeReport::epoch).max(),
        };
        self.drive(which, Input::Start(hints));
    }

    /// Passes an input to the reconciler and executes the resulting effects.
    pub(super) fn drive(&mut self, which: usize, input: Input) {
        let moment = self.operator_moment(which);
        let Some(actor) = self.actor(which) else {
            return;
        };
        for effect in actor.reconciler.handle(input, moment) {
            if self.actor(which).is_some() {
                self.execute_effect(which, effect);
            }
        }
    }

    fn execute_effect(&mut self, which: usize, effect: Effect) {
        match effect {
            Effect::Planned(round) => self.on_planned(which, &round),
            Effect::CommandNodes(mut commands) => {
                if let Some(mutant) = self.mutant.and_then(AnyMutant::for_operators) {
                    mutant.alter_output(&mut commands);
                }
                self.command_nodes(which, &commands);
            }
            Effect::PublishEndpoint(write) => self.request_endpoint_write(which, &write),
            Effect::Report(Report::PlanSuperseded) => self.report.superseded += 1,
            Effect::Emit(_) | Effect::Report(_) => {}
            Effect::Wake => self.wake(which),
            Effect::ReadView(_) => self.request_view_read(which),
            Effect::Observe => self.observe_and_plan(which),
            Effect::WriteView(write) => self.request_view_write(which, write),
            Effect::ScheduleBackground { actions, .. } => {
                self.start_batch(which, actions);
                self.drive(which, Input::BackgroundScheduled { deferred: None });
            }
            Effect::Requeue(requeue) => self.end_pass(which, requeue),
        }
    }

    fn observe_and_plan(&mut self, which: usize) {
        let mutant = self.mutant.and_then(AnyMutant::for_operators);
        let Some(mut observation) = self.observe(which) else {
            return;
        };
        if let (Some(mutant), Some(actor)) = (mutant, self.actor(which)) {
            mutant.alter_input(&mut observation, actor.reconciler.tracker_mut());
        }
        let version = self.operators[which].cache.slice.1;
        let slices = CachedSlices {
            v4: version.map(|version| version.to_string()),
            reapply_interval: Micros::from_millis(REAPPLY_INTERVAL_MS),
            ..CachedSlices::default()
        };
        self.drive(which, Input::Observed(Box::new(observation), slices));
    }

    /// Checks a new plan and records its phase, which may trigger a fault.
    fn on_planned(&mut self, which: usize, round: &Arc<Round>) {
        let plan = &round.plan;
        self.report.plans += 1;
        if plan.why.is_empty() {
            let message = format!("{} without a reason", plan.phase);
            self.violated(Invariant::ReasonIsGiven, message);
        }
        if let Some((next, precondition)) = plan.view_to_record()
            && let Err(error) = check_record(precondition, next)
        {
            let message = format!("a planned view is invalid: {error}");
            self.violated(Invariant::ViewsAreValid, message);
        }
        let now = self.now;
        let local = self.operator_now(which);
        let Some(actor) = self.actor(which) else {
            return;
        };
        let previous = actor.phase.take().map(|(phase, _, since)| (phase, since));
        let unchanged = previous.filter(|(phase, _)| *phase == plan.phase);
        let since = unchanged.map_or(now, |(_, since)| since);
        actor.phase = Some((plan.phase, plan.why.clone(), since));
        actor.round = Some((round.clone(), local));
        let previous = previous.map(|(phase, _)| phase);
        self.report.coverage.record(previous, plan.phase);
        invariants::partitioned_group_serves::check(self, round);
        self.write_status(which, round);
        if unchanged.is_none() {
            self.note(|| format!("operator {which}: {}: {}", plan.phase, plan.why));
            self.on_phase_entered(plan.phase);
        }
    }

    /// Stores what the next leader needs of the status: the serving members and the commit index.
    fn write_status(&mut self, which: usize, round: &Round) {
        let planned = round.plan.groups.iter().flat_map(|group| &group.members);
        let stored = self.api.group_status.iter().flat_map(|group| &group.nodes);
        let changed = planned
            .map(|member| (&member.name, member.serving))
            .ne(stored.map(|row| (&row.name, row.serving)));
        let reachable = self.api.up
            && self
                .net
                .reaches(self.operators[which].host, self.api_site());
        let now = self.now;
        let Some(actor) = self.actor(which).filter(|_| reachable) else {
            return;
        };
        let reconciler = &actor.reconciler;
        let committed = reconciler
            .tracker()
            .committed_status(&round.observation, reconciler.uid());
        let is_due =
            !round.plan.groups.is_empty() && now >= actor.status_written_at + STATUS_INTERVAL;
        if changed || is_due {
            actor.status_written_at = now;
            self.api.group_status = actor.status().expect("a plan exists").replica_groups;
        }
        if now >= self.api.committed_written_at + STATUS_INTERVAL {
            (self.api.committed_status, self.api.committed_written_at) = (committed, now);
        }
    }

    pub(super) fn end_pass(&mut self, which: usize, requeue: Requeue) {
        let deadline = self.operator_now(which).plus(requeue.after);
        if let Some(actor) = self.actor(which) {
            actor.in_pass = false;
            actor.requeue = Some((requeue, deadline));
            self.schedule_reconcile(which, PASS_GAP);
        }
    }
}
