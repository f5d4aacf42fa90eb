//! Plans view changes and the commands that go to nodes.

use std::collections::BTreeSet;

use standby_api::reasons::{EventReason, Phase};
use standby_core::{Epoch, Index, NodeId, View};

use super::planner::Planner;
use crate::assess::{ViewRecovery, standby_targets};
use crate::health::primary;
use crate::limits;
use crate::model::{Action, PhaseExt, PlannedAction, Precondition, check_record};
use crate::rules::data_loss::{self, ApprovedLoss};
use crate::rules::takeover_grace;
use crate::tracker::Timer;

const PUSH_REASON: &str = "every node must know the recorded view";

impl<'a> Planner<'a> {
    /// Records the next view if one is due. Otherwise propagates the recorded one to the nodes and
    /// the read-write Service.
    pub(super) fn plan_view(&mut self) {
        if let Some(step) = &self.situation.site {
            return self.plan_site_step(step);
        }
        let Some(view) = self.ctx.observation.view() else {
            return self.plan_without_view();
        };
        let situation = self.situation;
        let timers = &self.ctx.tracker.timers;
        match situation.phase {
            Phase::Deleting | Phase::RecoveryBlocked => return,
            // The view is an earlier cluster's.
            Phase::Surveying | Phase::StartBlocked | Phase::AwaitingNodes => {
                return self.plan.act(Action::WithdrawEndpoint, &situation.why);
            }
            Phase::Recovering => return self.recover_view(Some(view)),
            Phase::Hibernating | Phase::Hibernated => return self.hibernate_primary(view),
            Phase::FailingOver => return self.promote(view),
            Phase::SwitchingOver if situation.next_primary.is_some() => return self.promote(view),
            Phase::SwitchingOver if situation.primary_stepped_down => {
                self.wait_for_timer(timers.stepped_down, limits::DRAIN_MAX_MS);
            }
            Phase::SwitchingOver => self.begin_switchover(view),
            Phase::Establishing
            | Phase::ReplacingSynchronous
            | Phase::Alone
            | Phase::PreparingSwitchover => self.establish_standbys(view),
            Phase::DroppingPendingStandby => self.drop_pending_standbys(view),
            Phase::Adopting => {
                self.wait_for_timer(timers.adopting, limits::ADOPT_MAX_MS);
            }
            Phase::Confirming => self.requeue_after_delay(timers.in_epoch),
            Phase::Starting => self.requeue_after_delay(timers.awaiting_longer_log),
            Phase::FailoverThrottled => {
                self.plan
                    .emit(EventReason::FailoverThrottled, &situation.why);
                self.requeue_after_delay(timers.primary_failed);
            }
            // The recorded view stays as it is.
            _ => {}
        }
        if matches!(situation.phase, Phase::Healthy | Phase::Alone) {
            self.raise_level(view);
        }
        if self.plan.view_to_record().is_none() {
            self.push_recorded_view(view);
            self.plan_endpoint(view);
        }
    }

    fn plan_without_view(&mut self) {
        let situation = self.situation;
        match situation.phase {
            Phase::Deleting | Phase::ViewUnknown => {}
            Phase::FirstView => self.record_first_view(),
            Phase::Recovering => self.recover_view(None),
            Phase::Surveying | Phase::StartBlocked | Phase::Hibernating | Phase::Hibernated => {
                self.plan.act(Action::WithdrawEndpoint, &situation.why);
            }
            phase => {
                self.push_without_pending_standbys("nodes need to know where their peers are");
                // A working primary keeps serving in the view it adopted, even if the object is
                // lost.
                if phase != Phase::RecoveryBlocked {
                    self.plan
                        .act(Action::WithdrawEndpoint, "no view is recorded");
                }
            }
        }
    }

    /// Emits warnings about a lasting suspicion, lost writes and a stalled cluster.
    pub(super) fn warn_about_primary(&mut self) {
        let observation = self.ctx.observation;
        let situation = self.situation;
        if let Some(why) = &situation.suspicion
            && self.wait_for_timer(
                self.ctx.tracker.timers.suspicion,
                limits::SUSPICION_REPORTED_AFTER_MS,
            )
        {
            self.plan.emit(EventReason::Suspicion, why);
        }
        // The lost writes can still be recovered from the refusing replica's volume.
        if let Some(view) = observation.view()
            && let Some(report) = primary::refusing_replicas(observation, view).next()
        {
            let name = &report.node.name;
            let message = format!(
                "{name} refuses {}: {}; acknowledged writes may be lost, keep the volume of {name}",
                view.primary.name, report.refusal
            );
            self.plan.emit(EventReason::PrimaryRefused, message);
        }
        if situation.phase.is_stalled() {
            self.plan.emit(EventReason::ActionNeeded, &situation.why);
        }
    }

    /// During the takeover grace period, no successor of the recorded view is recorded. That view
    /// may have been restored from a backup (V10), and a node that has been down since then would
    /// confirm it as current.
    pub(super) fn defer_view_changes_after_takeover(&mut self) {
        let ctx = self.ctx;
        let Some(view) = ctx.observation.view() else {
            return;
        };
        if self.situation.phase == Phase::Recovering {
            return;
        }
        let Some(why) = takeover_grace::wait_reason(ctx, view) else {
            return;
        };
        let records_view =
            |planned: &mut PlannedAction| matches!(planned.action, Action::RecordView { .. });
        let deferred: Vec<_> = self.plan.actions.extract_if(.., records_view).collect();
        for planned in deferred {
            self.plan.defer(planned.action.to_string(), why.clone());
        }
        let elapsed = ctx.tracker.timers.in_epoch.elapsed(ctx.now);
        self.plan
            .wait_for(elapsed, takeover_grace::duration(ctx, view));
    }

    /// Requeues for the time when `timer` reaches the limit of a delayed failover.
    fn requeue_after_delay(&mut self, timer: Timer) {
        if let Some(limit) = self.situation.wait_limit {
            self.plan.wait_for(timer.elapsed(self.ctx.now), limit);
        }
    }

    pub(super) fn record(&mut self, next: View, precondition: Precondition, why: &str) {
        // Last line of defense: an invalid view could lose acknowledged writes.
        let checked = check_record(&precondition, &next);
        assert!(checked.is_ok(), "a planned view breaks a rule: {checked:?}");
        self.plan
            .act(Action::RecordView { next, precondition }, why);
    }

    /// The current run of the node's process. A view names it, so that no other run can act as its
    /// primary (V3).
    pub(super) fn run_of(&self, node: &NodeId) -> &'a str {
        self.ctx
            .observation
            .live(node)
            .map_or("", |report| report.run.as_str())
    }

    /// Pushes the recorded view, once a node has confirmed it or no node can still report a later
    /// one. If it were pushed earlier, a lagging node would adopt it and appear to confirm it.
    pub(super) fn push_recorded_view(&mut self, view: &View) {
        let ctx = self.ctx;
        let situation = self.situation;
        let is_confirmed = ctx.tracker.confirmed_epoch == Some(view.epoch);
        if !is_confirmed && !takeover_grace::pending_nodes(ctx, view).is_empty() {
            return;
        }
        let await_nodes = standby_targets::pending_standbys(ctx.observation, situation, view);
        let wants_standby = matches!(
            situation.phase,
            Phase::Establishing | Phase::ReplacingSynchronous | Phase::Alone
        );
        let why = if wants_standby && await_nodes.is_empty() {
            "every node must know the recorded view; no node can become the standby yet"
        } else {
            PUSH_REASON
        };
        let previous_stopped = ctx.tracker.previous_stopped(ctx.observation, view);
        self.plan.act(
            Action::PushView {
                await_nodes,
                previous_stopped,
            },
            why,
        );
    }

    fn push_without_pending_standbys(&mut self, why: &str) {
        let push = Action::PushView {
            await_nodes: BTreeSet::new(),
            previous_stopped: false,
        };
        self.plan.act(push, why);
    }

    pub(super) fn step_down(&mut self, view: &View) {
        let node = view.primary.name.clone();
        let epoch = view.epoch;
        self.plan
            .act(Action::StepDown { node, epoch }, &self.situation.why);
    }

    /// Commands the primary to step down (V8), but not right after a view change. The read leases
    /// that its successor granted in the previous epoch must expire first (V5), and it is better to
    /// wait for that while writes continue. The spec cannot rule such leases out, because the pods of a
    /// rolling update may have another setting.
    fn begin_switchover(&mut self, view: &View) {
        if self.wait_for_timer(
            self.ctx.tracker.timers.in_epoch,
            limits::READ_LEASES_EXPIRED_MS,
        ) {
            let message = format!("{} steps down: {}", view.primary.name, self.situation.why);
            self.plan.emit(EventReason::Switchover, message);
            self.step_down(view);
        }
    }

    /// Withdraws the endpoint, and has a working primary step down before its pod is deleted.
    fn hibernate_primary(&mut self, view: &View) {
        let situation = self.situation;
        if situation.phase == Phase::Hibernating {
            if situation.primary_stepped_down {
                self.wait_for_timer(self.ctx.tracker.timers.stepped_down, limits::DRAIN_MAX_MS);
            } else if !situation.may_delete_all_pods {
                self.step_down(view);
            }
            self.push_without_pending_standbys(PUSH_REASON);
            self.plan.emit(EventReason::Hibernating, &situation.why);
        }
        self.plan.act(Action::WithdrawEndpoint, &situation.why);
    }

    fn record_first_view(&mut self) {
        let situation = self.situation;
        let Some(primary) = &situation.next_primary else {
            return;
        };
        let cluster_id = self.ctx.observation.cluster.id.clone();
        let next = View::first(cluster_id, primary.clone()).led_by(self.run_of(primary));
        self.plan.emit(
            EventReason::FirstView,
            format!("{} becomes primary", primary.name),
        );
        self.record(next, Precondition::NoView, &situation.why);
    }

    /// Continues a lost or stale view above the highest known epoch (V10).
    fn recover_view(&mut self, recorded: Option<&View>) {
        let situation = self.situation;
        let (Some(ViewRecovery { highest, recovery }), Some(primary)) =
            (&situation.view_recovery, &situation.next_primary)
        else {
            return;
        };
        let mut next = highest
            .promote(primary.clone())
            .led_by(self.run_of(primary));
        if !highest.complete.contains(primary) {
            next.complete = BTreeSet::from([primary.clone()]);
        }
        let approval = recovery.approval.as_ref();
        if approval.is_some() {
            next.epoch = Epoch(
                highest
                    .epoch
                    .0
                    .saturating_add(limits::RECOVERY_EPOCH_MARGIN),
            );
        }
        let jump = situation
            .start
            .jump
            .filter(|_| approval.is_some())
            .unwrap_or_default();
        next.epoch = next.epoch.max(jump.epoch);
        let record =
            |approval| data_loss::recovery_record(self.ctx, approval, &next, Index(jump.entries));
        let precondition = Precondition::Recovery {
            recorded: recorded.cloned(),
            recovery: recovery.clone(),
            record: approval.map(record),
        };
        self.plan.emit(
            EventReason::ViewRecovered,
            format!("{}: {next}", situation.why),
        );
        self.record(next, precondition, &situation.why);
    }

    fn promote(&mut self, view: &View) {
        let situation = self.situation;
        let Some(target) = &situation.next_primary else {
            return;
        };
        if let Some(loss) = &situation.approved_loss {
            return self.force_promote(view, loss);
        }
        let mut next = view.promote(target.clone()).led_by(self.run_of(target));
        let refusing: BTreeSet<NodeId> =
            primary::refusing_complete_nodes(self.ctx.observation, view)
                .map(|report| report.node.clone())
                .collect();
        if refusing.contains(target) {
            // The other nodes may lack entries that these know to be committed (V11).
            next.complete = refusing;
        }
        let old = &view.primary.name;
        let epoch = next.epoch;
        let planned_stop = situation.planned_stop(self.ctx.tracker, view);
        let why = planned_stop.unwrap_or(&situation.why);
        let message = if *target == view.primary {
            format!("{old} resumes as primary in epoch {epoch}: {why}")
        } else {
            format!(
                "{} takes over from {old} in epoch {epoch}: {why}",
                target.name
            )
        };
        let reason = match situation.failure {
            Some(_) if planned_stop.is_none() => EventReason::Failover,
            _ => EventReason::Switchover,
        };
        self.plan.emit(reason, message);
        self.record(next, Precondition::View(view.clone()), why);
    }

    /// Promotes a node that may lack acknowledged writes, as the administrator approved.
    fn force_promote(&mut self, view: &View, loss: &ApprovedLoss) {
        // The loss is stored next to the recorded view, not inside it.
        let next = view
            .promote_with_loss(loss.node.clone(), loss.up_to())
            .led_by(self.run_of(&loss.node))
            .without_loss();
        let record = loss.record.clone();
        let message = format!(
            "{} takes over from {} in epoch {} and may lack writes acknowledged after entry {}, \
             which are known up to entry {}: accepted by {}: {}",
            record.node,
            view.primary.name,
            next.epoch,
            record.from,
            loss.up_to(),
            record.by,
            record.why
        );
        self.plan.emit(EventReason::DataLossAccepted, message);
        let view = view.clone();
        self.record(
            next,
            Precondition::DataLoss { view, record },
            &self.situation.why,
        );
    }

    /// Records the same nodes in a new epoch, which is the only way to stop the primary from
    /// waiting for its pending standbys.
    fn drop_pending_standbys(&mut self, view: &View) {
        let Some(next) = self.unchanged_successor(view) else {
            return;
        };
        let why = &self.situation.why;
        self.plan.emit(EventReason::PendingStandbyDropped, why);
        self.record(next, Precondition::View(view.clone()), why);
    }

    /// The next epoch with the same nodes, if the primary confirms that its standbys are in sync.
    pub(super) fn unchanged_successor(&self, view: &View) -> Option<View> {
        let primary = self.ctx.observation.live(&view.primary)?;
        if view.alone {
            return Some(view.go_alone());
        }
        let is_in_sync = |node| primary.peer(node).is_some_and(|peer| peer.complete);
        let all_in_sync = view.synchronous.iter().all(is_in_sync);
        all_in_sync.then(|| view.with_synchronous(view.synchronous.clone()))
    }
}
