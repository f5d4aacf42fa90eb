//! The leader's reconcile loop: observe, plan, apply the urgent actions and queue the rest. Where
//! the real actor awaits the API server, this one stays in a [`Wait`] state until the response
//! arrives.

mod commands;
mod record;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use standby_api::{StandbyCluster, StandbyClusterStatus};
use standby_core::{Epoch, Micros, View};
use standby_operator_core::facts::cluster_facts;
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{ClusterFacts, Observation, Recorded};
use standby_operator_core::plan::{Action, Phase, Plan, plan};
use standby_operator_core::status::{Moment, status};
use standby_operator_core::validate::{Settings, ValidatedCluster, validate};

use super::OperatorEvent;
use super::observe::FirstSeen;
use super::stream::NodeStream;
use crate::api::{ApiRequest, Purpose, Response, Target};
use crate::invariants::Invariant;
use crate::mutant::AnyMutant;
use crate::time::{MS, SECOND, Time};
use crate::world::World;

/// Timeout of an API call on the failover path.
const HOT: Time = 2 * SECOND;
/// Interval of uncached reads while the cache lacks the view.
const MISSING_VIEW_POLL: Micros = Micros::from_millis(5_000);
/// Interval of uncached reads while nodes report a higher epoch.
const HIGHER_EPOCH_POLL: Micros = Micros::from_millis(500);
/// Maximum number of views recorded in one reconcile.
const RECORDS_PER_RECONCILE_MAX: u32 = 4;
/// Initial retry backoff.
const RETRY_MIN_MS: u64 = 200;
/// Maximum retry backoff on the failover path.
const HOT_RETRY_MAX_MS: u64 = 1_000;
/// Interval at which unchanged objects are applied again.
const REAPPLY_INTERVAL: Micros = Micros::from_millis(600_000);

/// The API response that a reconcile is waiting for.
#[derive(Debug)]
enum Wait {
    /// No reconcile is in progress.
    Idle,
    /// Reading the view before planning.
    Prepare,
    /// Reading the view before recording the planned one.
    Compare(Box<(Observation, Plan)>),
    /// Writing the view.
    Record(Box<(Observation, Plan)>),
    /// Reading the view after a write conflict.
    Reread,
}

/// Retry backoff.
#[derive(Debug, Default)]
pub struct Retry {
    failures: u32,
    not_before: Micros,
}

impl Retry {
    /// Records the outcome of an attempt.
    pub fn note(&mut self, done: bool, now: Micros, max_ms: u64) {
        if done {
            self.failures = 0;
            return;
        }
        self.failures = self.failures.saturating_add(1);
        let pause = RETRY_MIN_MS.saturating_mul(1 << (self.failures - 1).min(10));
        self.not_before = now.plus(Micros::from_millis(pause.min(max_ms)));
    }

    /// Whether the next attempt is due.
    pub fn may(&self, now: Micros) -> bool {
        self.failures == 0 || now >= self.not_before
    }

    fn wait(&self, now: Micros) -> Option<Micros> {
        (self.failures > 0).then(|| self.not_before.since(now).plus(Micros::from_millis(1)))
    }
}

/// The leader's state for the cluster.
#[derive(Debug)]
pub struct Actor {
    /// Streams by pod.
    pub streams: BTreeMap<String, NodeStream>,
    /// Streams to start once the actor has been returned to its operator.
    pub new_streams: Vec<(String, (String, u32), Micros)>,
    pub seen: FirstSeen,
    pub tracker: Tracker,
    /// The recorded view, as far as the actor knows.
    pub recorded: Recorded,
    /// The last valid spec.
    pub cluster: Option<Rc<ValidatedCluster>>,
    /// The latest cached `StandbyCluster`.
    pub object: Option<Rc<StandbyCluster>>,
    /// The planner's input derived from `cluster` and `object`.
    pub facts: Option<ClusterFacts>,
    last_read: Option<Micros>,
    /// The view and resourceVersion last read or written. A write based on them fails if the object
    /// has changed since.
    held: Option<(View, u64)>,
    wait: Wait,
    rounds: u32,
    failures: u32,
    woken: bool,
    stamp: u64,
    /// The last plan's phase and reason, and when that phase was entered.
    pub phase: Option<(Phase, String, Time)>,
    /// The observation, plan and time of the last reconcile, from which the status is computed.
    last_reconcile: Option<(Observation, Plan, Micros)>,
    published: Option<(Target, Micros)>,
    publishing: Option<Target>,
    publish_retry: Retry,
    slice_version: Option<u64>,
    /// Queued background actions.
    pub work: VecDeque<Action>,
    /// Background actions are being applied.
    pub busy: bool,
    pub work_retry: Retry,
    /// An action of the current batch failed.
    pub work_failed: bool,
}

impl Actor {
    pub fn new() -> Self {
        Self {
            streams: BTreeMap::new(),
            new_streams: Vec::new(),
            seen: FirstSeen::default(),
            tracker: Tracker::default(),
            recorded: Recorded::Unknown,
            cluster: None,
            object: None,
            facts: None,
            last_read: None,
            held: None,
            wait: Wait::Idle,
            rounds: 0,
            failures: 0,
            woken: false,
            stamp: 0,
            phase: None,
            last_reconcile: None,
            published: None,
            publishing: None,
            publish_retry: Retry::default(),
            slice_version: None,
            work: VecDeque::new(),
            busy: false,
            work_retry: Retry::default(),
            work_failed: false,
        }
    }

    /// A summary for failure reports.
    pub fn describe(&self) -> String {
        format!(
            "{:?}, waits {:?}, work {:?}",
            self.phase, self.wait, self.work
        )
    }

    /// The cluster's status; `None` before the first reconcile.
    pub fn status(&self) -> Option<StandbyClusterStatus> {
        let (observation, plan, now) = self.last_reconcile.as_ref()?;
        let (now, wall) = (*now, observation.wall);
        let moment = Moment { now, wall };
        Some(status(observation, plan, &self.tracker, None, None, moment))
    }

    fn reported_above(&self, epoch: Epoch) -> bool {
        self.streams
            .values()
            .filter_map(|stream| stream.report.as_ref())
            .any(|report| report.epoch() > epoch)
    }

    fn is_stale(&self, cached: Option<i64>, now: Micros) -> bool {
        let due = |every: Micros| self.last_read.is_none_or(|at| now.since(at) >= every);
        match (&self.recorded, cached) {
            (Recorded::Unknown, _) | (Recorded::Absent, Some(_)) => true,
            (Recorded::View(view), Some(epoch))
                if u64::try_from(epoch).is_ok_and(|epoch| epoch > view.epoch.0) =>
            {
                true
            }
            (Recorded::View(view), _) if self.reported_above(view.epoch) => due(HIGHER_EPOCH_POLL),
            (Recorded::View(_), None) => due(MISSING_VIEW_POLL),
            // Either the cache is behind, or an older view was restored.
            (Recorded::View(view), Some(epoch))
                if u64::try_from(epoch).is_ok_and(|epoch| epoch < view.epoch.0) =>
            {
                due(MISSING_VIEW_POLL)
            }
            (Recorded::View(_), Some(_)) | (Recorded::Absent, None) => false,
        }
    }
}

impl Default for Actor {
    fn default() -> Self {
        Self::new()
    }
}

fn settings() -> Settings {
    Settings {
        node_image: "standby-node".into(),
        operator_namespace: "operators".into(),
        version: "0".into(),
    }
}

impl World {
    /// Schedules a reconcile.
    pub fn wake(&mut self, which: usize) {
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        if actor.woken {
            return;
        }
        actor.woken = true;
        if matches!(actor.wait, Wait::Idle) {
            let work = self.rng.between(50, 400);
            self.schedule_reconcile(which, work);
        }
    }

    fn schedule_reconcile(&mut self, which: usize, after: Time) {
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        actor.stamp += 1;
        let stamp = actor.stamp;
        self.schedule_for_operator(which, after, OperatorEvent::Reconcile(stamp));
    }

    pub(super) fn reconcile(&mut self, which: usize, stamp: u64) {
        let now = self.operator_now(which);
        let operator = &mut self.operators[which];
        let cached = operator.cache.view.1;
        let object = operator.cache.cluster.1.clone();
        let Some(actor) = &mut operator.actor else {
            return;
        };
        if actor.stamp != stamp || !matches!(actor.wait, Wait::Idle) {
            return;
        }
        actor.woken = false;
        if !operator.listed {
            return;
        }
        let Some(object) = object else { return };
        let known = actor
            .object
            .as_ref()
            .is_some_and(|known| Rc::ptr_eq(known, &object));
        if !known {
            let identity = actor.cluster.as_ref().map(|cluster| cluster.id.clone());
            if let Ok(cluster) = validate(&object, &settings(), identity) {
                actor.cluster = Some(Rc::new(cluster));
            }
            actor.facts = actor
                .cluster
                .as_ref()
                .map(|cluster| cluster_facts(cluster, &object));
            actor.object = Some(object);
        }
        actor.rounds = 0;
        if actor.is_stale(cached, now) {
            actor.wait = Wait::Prepare;
            self.call(which, Purpose::Prepare, ApiRequest::ReadView, HOT);
            return;
        }
        self.drive(which, false);
    }

    /// Observes, plans and applies the urgent actions.
    fn drive(&mut self, which: usize, failed: bool) {
        let now = self.operator_now(which);
        let Some(mut actor) = self.operators[which].actor.take() else {
            return;
        };
        actor.rounds += 1;
        let Some(mut observation) = self.observe(which, &mut actor) else {
            self.operators[which].actor = Some(actor);
            self.schedule_reconcile(which, SECOND);
            return;
        };
        let mutant = self.mutant.and_then(AnyMutant::for_operators);
        if let Some(mutant) = mutant {
            mutant.alter_input(&mut observation, &mut actor.tracker);
        }
        actor.tracker.observe(&observation, now);
        let mut plan = plan(&observation, &mut actor.tracker, now);
        if let Some(mutant) = mutant {
            mutant.alter_output(&mut plan);
        }
        self.report.plans += 1;
        self.record_phase(which, &mut actor, &plan);
        let new = std::mem::take(&mut actor.new_streams);
        let again = actor.rounds <= RECORDS_PER_RECONCILE_MAX && !failed;
        self.operators[which].actor = Some(actor);
        for (pod, target, ping) in new {
            self.stream_starts(which, &pod, target, ping);
        }
        self.send_plan_commands(which, &observation, &plan);
        self.publish_endpoint(which, &plan);
        if again && let Some((next, _)) = plan.view_to_record() {
            self.note(|| format!("operator {which} plans {next}: {}", plan.why));
            let planned = Box::new((observation, plan));
            let Some(actor) = &mut self.operators[which].actor else {
                return;
            };
            // A known resourceVersion saves the read before the write.
            if let Some(held) = actor.held.take() {
                return self.compare(which, planned, Some(held));
            }
            actor.wait = Wait::Compare(planned);
            self.call(which, Purpose::Compare, ApiRequest::ReadView, HOT);
            return;
        }
        self.finish_reconcile(which, &observation, &plan, failed);
        if let Some(actor) = &mut self.operators[which].actor {
            actor.last_reconcile = Some((observation, plan, now));
        }
    }

    fn record_phase(&mut self, which: usize, actor: &mut Actor, plan: &Plan) {
        let before = actor.phase.as_ref().map(|(phase, ..)| *phase);
        self.report.coverage.record(before, plan.phase);
        if before != Some(plan.phase) {
            let now = self.now;
            self.note(|| format!("operator {which}: {}: {}", plan.phase, plan.why));
            actor.phase = Some((plan.phase, plan.why.clone(), now));
            self.on_phase_entered(plan.phase);
        } else if let Some((_, why, _)) = &mut actor.phase {
            why.clone_from(&plan.why);
        }
        if plan.why.is_empty() {
            self.violated(
                Invariant::ReasonIsGiven,
                format!("{} without a reason", plan.phase),
            );
        }
    }

    pub(super) fn on_actor_response(&mut self, which: usize, purpose: Purpose, answer: Response) {
        let now = self.operator_now(which);
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        let wait = std::mem::replace(&mut actor.wait, Wait::Idle);
        match (purpose, wait, answer) {
            (Purpose::Prepare, Wait::Prepare, Response::View(found)) => {
                actor.held.clone_from(&found);
                actor.recorded = found.map_or(Recorded::Absent, |(view, _)| Recorded::View(view));
                actor.last_read = Some(now);
                self.drive(which, false);
            }
            (Purpose::Prepare, Wait::Prepare, _) => self.reconcile_failed(which),
            (Purpose::Compare, Wait::Compare(planned), Response::View(found)) => {
                self.compare(which, planned, found);
            }
            (Purpose::Record, Wait::Record(planned), Response::Written(version)) => {
                let (next, precondition) = planned.1.view_to_record().expect("it was planned");
                let next = next.clone();
                if precondition.is_recovery() {
                    // The restore also reverted the EndpointSlice.
                    actor.published = None;
                }
                actor.tracker.view_recorded(&next, now);
                actor.held = Some((next.clone(), version));
                actor.recorded = Recorded::View(next);
                actor.last_read = Some(now);
                self.drive(which, false);
            }
            (Purpose::Record, Wait::Record(_), Response::Conflict | Response::NotFound) => {
                self.superseded(which);
            }
            (Purpose::Record, Wait::Record(planned), Response::Invalid(why)) => {
                // The planner produced a view that the validation rules reject.
                let plan = planned.1.to_string();
                self.violated(
                    Invariant::ViewsAreValid,
                    format!("the API server rejected a view: {why}\n{plan}"),
                );
            }
            (Purpose::Compare, Wait::Compare(_), _)
            | (Purpose::Record, Wait::Record(_), _)
            | (Purpose::Reread, Wait::Reread, Response::Timeout | Response::Unavailable) => {
                actor.recorded = Recorded::Unknown;
                self.drive(which, true);
            }
            (Purpose::Reread, Wait::Reread, Response::View(found)) => {
                actor.held.clone_from(&found);
                actor.recorded = found.map_or(Recorded::Absent, |(view, _)| Recorded::View(view));
                self.drive(which, false);
            }
            (_, wait, _) => actor.wait = wait,
        }
    }

    fn reconcile_failed(&mut self, which: usize) {
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        actor.failures = actor.failures.saturating_add(1);
        let doubled = RETRY_MIN_MS.saturating_mul(1 << actor.failures.min(10));
        let pause = doubled.min(HOT_RETRY_MAX_MS) * MS;
        self.requeue(which, pause);
    }

    fn requeue(&mut self, which: usize, after: Time) {
        let woken = self.operators[which]
            .actor
            .as_ref()
            .is_some_and(|actor| actor.woken);
        self.schedule_reconcile(which, if woken { 50 } else { after });
    }

    fn finish_reconcile(
        &mut self,
        which: usize,
        observation: &Observation,
        plan: &Plan,
        failed: bool,
    ) {
        self.queue_background_actions(which, plan);
        if failed {
            return self.reconcile_failed(which);
        }
        let now = self.operator_now(which);
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        actor.failures = 0;
        let thresholds = &observation.cluster.thresholds;
        let work = actor.work_retry.wait(now).filter(|_| !actor.busy);
        let publish_endpoint = actor
            .publish_retry
            .wait(now)
            .filter(|_| actor.publishing.is_none());
        let wait = actor
            .streams
            .values()
            .filter_map(|stream| stream.lost_at(now, thresholds))
            .map(|at| at.since(now).plus(Micros::from_millis(1)))
            .chain(work)
            .chain(publish_endpoint)
            .fold(plan.requeue_after, Micros::min);
        let wait = wait.0.max(MS);
        self.requeue(which, wait);
    }
}
