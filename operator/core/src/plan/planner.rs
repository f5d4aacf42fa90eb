//! The [`Planner`], and the steps that apply to the plan as a whole. The other steps are
//! implemented in the sibling modules.

use standby_api::reasons::{EventReason, EventType, Phase};
use standby_core::Micros;

use super::options::manual_options;
use super::output::Plan;
use super::requests::{self, Outcome};
use crate::assess::Situation;
use crate::limits;
use crate::model::{Action, Event, NodeFacts, Observation, PlannedAction};
use crate::rules::candidates::{self, Vacancy};
use crate::rules::{Context, switchover};
use crate::tracker::{Refusal, Timer};

/// The refusal of the check that precedes the deletion of a working pod or PVC.
pub(super) struct RefusedCheck {
    pub why: String,
    /// Enough time has passed to repeat the check.
    pub is_retry_due: bool,
}

/// Holds the inputs of one planning pass and the plan under construction.
pub(super) struct Planner<'a> {
    pub ctx: Context<'a>,
    pub situation: &'a Situation,
    pub plan: Plan,
}

impl<'a> Planner<'a> {
    pub(super) fn new(ctx: Context<'a>, situation: &'a Situation) -> Self {
        let plan = Plan::new(situation.phase, situation.why.clone());
        Self {
            ctx,
            situation,
            plan,
        }
    }

    /// Returns whether `timer` has run for `limit_ms`. If it has not, requeues for the time when it
    /// will have.
    pub(super) fn wait_for_timer(&mut self, timer: Timer, limit_ms: u64) -> bool {
        let elapsed = timer.elapsed(self.ctx.now);
        self.plan.wait_for(elapsed, Micros::from_millis(limit_ms))
    }

    /// Returns whether `limit_ms` has passed since `start`. If it has not, requeues for the time
    /// when it will have.
    pub(super) fn wait_since(&mut self, start: Micros, limit_ms: u64) -> bool {
        let elapsed = self.ctx.now.since(start);
        self.plan.wait_for(elapsed, Micros::from_millis(limit_ms))
    }

    /// A paused cluster is observed but not changed. The recorded view is still pushed and its
    /// endpoint published, since both only propagate an existing decision.
    pub(super) fn withhold_actions_if_paused(&mut self) {
        if !self.ctx.observation.cluster.requests.paused || self.situation.phase == Phase::Deleting
        {
            return;
        }
        let plan = &mut self.plan;
        let is_change = |planned: &mut PlannedAction| !planned.action.only_propagates_view();
        plan.withheld = Some(plan.actions.extract_if(.., is_change).collect());
        for planned in &mut plan.actions {
            if let Action::PushView { await_nodes, .. } = &mut planned.action {
                await_nodes.clear();
            }
        }
        // The other Events describe actions that are now withheld.
        plan.events.retain(|event| {
            matches!(
                event.reason,
                EventReason::ActionNeeded | EventReason::DataDamaged | EventReason::HashMismatch
            )
        });
        plan.emit(
            EventReason::Paused,
            "the operator changes nothing: standby.dev/paused is true",
        );
    }

    /// Emits an Event for each change to a pod or PVC. View changes emit their own.
    pub(super) fn emit_action_events(&mut self) {
        for PlannedAction { action, why } in &self.plan.actions {
            let event = |reason| Event::new(reason, format!("{action}: {why}"));
            self.plan.events.push(match action {
                Action::CreatePvc { .. } => event(EventReason::PvcCreated),
                Action::CreatePod { .. } => event(EventReason::PodCreated),
                Action::DeletePod { force: false, .. } => event(EventReason::PodDeleted),
                Action::DeletePod { force: true, .. } => {
                    event(EventReason::PodDeleted).with_kind(EventType::Warning)
                }
                Action::DeletePvc { .. } if is_routine_deletion(self.ctx.observation, action) => {
                    event(EventReason::PvcDeleted).with_kind(EventType::Normal)
                }
                Action::DeletePvc { .. } | Action::DiscardPvc { .. } => {
                    event(EventReason::PvcDeleted)
                }
                Action::ExpandPvc { .. } => event(EventReason::PvcExpanded),
                _ => continue,
            });
        }
    }

    pub(super) fn warn_about_slow_nodes(&mut self) {
        let slow = self.plan.slow_nodes.iter();
        let events = slow.map(|node| Event::new(EventReason::NodeSlow, node.to_string()));
        self.plan.events.extend(events);
    }

    /// Reports the outcome of each user request, and emits an Event for each refused one.
    pub(super) fn report_requests(&mut self) {
        let verdicts = requests::verdicts(self.ctx, self.situation);
        for verdict in &verdicts {
            if verdict.outcome == Outcome::Refused {
                let message = format!("{} {}: {}", verdict.name, verdict.value, verdict.reason);
                self.plan.emit(EventReason::RequestRefused, message);
            }
        }
        self.plan.requests = verdicts;
    }

    /// Describes the last `refusal` of a check, and requeues the cluster for the next attempt.
    pub(super) fn refused_check(&mut self, refusal: Option<&Refusal>) -> Option<RefusedCheck> {
        let refusal = refusal?;
        Some(RefusedCheck {
            why: refusal.message.clone(),
            is_retry_due: self.wait_since(refusal.last, limits::REPLACEMENT_CHECK_MS),
        })
    }

    /// Reports a delayed failover, or a delayed switchover to a preferred node.
    pub(super) fn report_deferred_promotion(&mut self) {
        let ctx = self.ctx;
        let situation = self.situation;
        if ctx.observation.cluster.policy.has_preference() {
            self.wait_for_timer(ctx.tracker.timers.healthy, limits::PREFERRED_AFTER_MS);
        }
        let Some(view) = ctx.observation.view() else {
            return;
        };
        match situation.phase {
            Phase::FailoverThrottled | Phase::Confirming => {
                if let Some(target) =
                    candidates::successors(ctx, view, Vacancy::PrimaryFailed).first()
                {
                    self.plan
                        .defer(format!("promote {}", target.name), situation.why.clone());
                }
            }
            Phase::Healthy if !situation.switchover_wanted => {
                if let Some(name) = switchover::preferred_node(ctx.observation, view)
                    && let Some(delay) = switchover::preference_delay(ctx, name)
                {
                    let why = format!("{}; {delay}", switchover::preference_reason(view, name));
                    self.plan.defer(format!("switch over to {name}"), why);
                }
            }
            _ => {}
        }
    }

    /// Adds the promotion candidates and the administrator's options, and returns the plan.
    pub(super) fn finish(self) -> Plan {
        let view = self.ctx.observation.view();
        Plan {
            wants_rebalancing: view
                .is_some_and(|view| switchover::emptier_node(self.ctx, view).is_some()),
            candidates: candidates::verdicts(self.ctx),
            leaving_standbys: self.situation.standbys_to_replace.clone(),
            options: manual_options(self.ctx, self.situation),
            start: self.situation.start.clone(),
            ..self.plan
        }
    }
}

/// Whether `action` deletes a PVC that the spec no longer needs, or moves an intact copy.
fn is_routine_deletion(observation: &Observation, action: &Action) -> bool {
    let Some(node) = action.node() else {
        return false;
    };
    let cluster = &observation.cluster;
    let is_surplus = !cluster.specified_nodes().any(|name| name == node);
    let is_damaged = observation
        .any_node(node)
        .is_some_and(NodeFacts::is_damaged);
    is_surplus || (action.checked_uid().is_some() && !is_damaged)
}
