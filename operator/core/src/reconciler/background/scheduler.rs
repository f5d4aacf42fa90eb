//! Starts and completes the batches of all lanes.

use standby_api::StandbyClusterStatus;
use standby_api::reasons::Phase;
use standby_core::Micros;

use super::backup::BackupsDone;
use super::groups::{GroupsBatch, GroupsDone};
use super::inputs::{CachedObjects, Inputs};
use super::routes::{RouteBatch, RouteDone};
use crate::backup::{ArchiverConfig, TaskAction};
use crate::model::{BackupFacts, Event, MirrorConfig, Moment, PlannedAction};
use crate::reconciler::Reconciler;
use crate::reconciler::endpoint::address_families;
use crate::reconciler::round::Round;
use crate::tracker::{Route, Writer};

/// The result of [`Reconciler::schedule_background`].
#[derive(Debug)]
pub struct Schedule {
    /// The batches to start, in this order and before the cluster's own. They run concurrently, and
    /// each must be reported to [`Reconciler::finish_batch`].
    pub batches: Vec<Batch>,
    /// The actions that are left for the cluster's own batch.
    pub actions: Vec<PlannedAction>,
    /// The cluster's status.
    pub status: StandbyClusterStatus,
    /// What to send to the archiver.
    pub archiver: Option<ArchiverConfig>,
    /// What to send to the mirror.
    pub mirror: Option<MirrorConfig>,
    /// The Events to emit.
    pub events: Vec<Event>,
    /// Time until deferred work is due.
    pub deferred: Option<Micros>,
}

/// The writes of one lane.
#[derive(Debug)]
pub enum Batch {
    /// For `NAME-ha`, `NAME-nodes` or the relay.
    Route(RouteBatch),
    /// For replica groups.
    Groups(GroupsBatch),
    /// For the pods that archive, verify and restore.
    Backups(Vec<TaskAction>),
}

/// The outcome of a [`Batch`].
#[derive(Debug)]
pub enum BatchDone {
    /// Of [`Batch::Route`].
    Route(RouteDone),
    /// Of [`Batch::Groups`].
    Groups(GroupsDone),
    /// Of [`Batch::Backups`].
    Backups(BackupsDone),
}

impl Reconciler {
    /// Answers [`Effect::ScheduleBackground`](crate::reconciler::Effect::ScheduleBackground) for a
    /// driver that manages routes, groups and backups.
    ///
    /// # Panics
    ///
    /// If no spec is loaded.
    pub fn schedule_background(
        &mut self,
        round: &Round,
        actions: Vec<PlannedAction>,
        cached: &dyn CachedObjects,
        mut backup_facts: BackupFacts,
        moment: Moment,
    ) -> Schedule {
        let slices = cached.slices();
        let now = moment.now;
        let inputs = Inputs {
            cluster: self.spec.cluster().expect("a pass starts only with a spec"),
            round,
            cached,
            families: address_families(&round.observation, &slices),
            may_apply: self.may_apply(round),
            reapply_interval: slices.reapply_interval,
            now,
        };
        let is_replica = |node: &str| round.observation.is_never_promoted(node);
        let (for_groups, actions): (_, Vec<_>) = actions
            .into_iter()
            .partition(|planned| planned.action.node().is_some_and(is_replica));
        let lanes = &mut self.lanes;
        let tracker = &mut self.tracker;
        let mut batches = Vec::new();
        if actions.is_empty() {
            tracker.refusals.clear(Writer::Actions);
        }
        // kube-proxy applies only the first of several Service changes at once, so `-ha` goes first.
        for route in [Route::Forwarding, Route::NodeNames, Route::Relay] {
            let lane = lanes.route(route);
            batches.extend(
                lane.start(route, &inputs, tracker)
                    .into_iter()
                    .map(Batch::Route),
            );
        }
        let groups = lanes
            .groups
            .start(&inputs, for_groups, &mut tracker.refusals);
        batches.extend(groups.map(Batch::Groups));

        backup_facts
            .rejections
            .clone_from(&lanes.backups.rejections);
        let (status, plan) = self.update_status(round, &backup_facts, moment);
        let lanes = &mut self.lanes;
        batches.extend(lanes.backups.start(plan.actions, now).map(Batch::Backups));
        Schedule {
            batches,
            actions,
            status,
            archiver: plan.config,
            mirror: plan.mirror,
            events: plan.events,
            deferred: lanes
                .retry_in(now)
                .chain(plan.requeue_after)
                .chain(self.tracker.bypassed_hosts.next_change_in(now))
                .min(),
        }
    }

    /// Completes a batch, and returns the Events to emit.
    pub fn finish_batch(&mut self, done: BatchDone, now: Micros) -> Vec<Event> {
        let lanes = &mut self.lanes;
        let refusals = &mut self.tracker.refusals;
        let (mut events, warnings) = match done {
            BatchDone::Route(done) => {
                let lane = lanes.route(done.batch.route);
                (lane.finish(done, refusals, now), Vec::new())
            }
            BatchDone::Groups(done) => (lanes.groups.finish(done, refusals, now), Vec::new()),
            BatchDone::Backups(done) => (lanes.backups.finish(done.actions, now), done.warnings),
        };
        events.retain(|event| self.should_emit(event));
        events.extend(warnings);
        events
    }

    /// Whether the cluster is paused. Nothing is built from an invalid spec, so that counts too.
    #[must_use]
    pub fn is_paused(&self, round: &Round) -> bool {
        round.plan.withheld.is_some() || self.spec.is_partial()
    }

    /// Whether the objects that derive from the spec may be written.
    #[must_use]
    pub fn may_apply(&self, round: &Round) -> bool {
        !self.is_paused(round) && round.plan.phase != Phase::Deleting
    }
}
