//! Carries out the next step of a rolling update.

use standby_api::reasons::{EventReason, Phase};

use super::planner::Planner;
use crate::limits;
use crate::model::{NodeFacts, PhaseExt};
use crate::rules::rollout::trial::Hold;
use crate::rules::rollout::{self, RolloutStep};
use crate::tracker::Writer;

impl Planner<'_> {
    /// Replaces the next pod, one at a time, and sets the disruption budget.
    pub(super) fn plan_rollout(&mut self) {
        let observation = self.ctx.observation;
        let mut step = rollout::next_step(observation);
        // A refused dry run is repeated only at intervals. In between, the step is not disruptive,
        // so that it holds up neither the replacement of broken pods nor a drain.
        let refusal = self.ctx.tracker.refusals.get(Writer::PodCheck);
        if let RolloutStep::Replace {
            dead: false, left, ..
        } = step
            && let Some(refused) = self.refused_check(refusal)
            && !refused.is_retry_due
        {
            step = RolloutStep::Waiting {
                left,
                on: None,
                why: refused.why,
            };
        }
        match &step {
            RolloutStep::Replace {
                node, dead, why, ..
            } if !self.plan.deletes_a_pod() && self.may_replace(node, *dead) => {
                let due = rollout::due(observation, node).expect("the step replaces a due pod");
                self.plan.act(due.replace(*dead), why);
            }
            RolloutStep::Waiting { left, on, why } => {
                let what = format!("replace {left} pods, one at a time");
                self.defer_update(what, format!("waiting: {why}"));
                if let Some(name) = on {
                    self.handle_blocked_rollout(name, *left, why);
                }
            }
            _ => {}
        }
        if step != RolloutStep::Done
            && let Some(hold) = Hold::after_any_rollback(&observation.cluster)
        {
            let message = format!("the rolling update has stopped: {}", hold.why());
            self.plan.emit(EventReason::RolloutStopped, message);
        }
        let is_steady = self.situation.phase == Phase::Healthy && !step.is_disruptive();
        self.plan.min_available = rollout::min_available(observation, is_steady);
        self.plan.rollout = step;
    }

    /// Defers the rolling update of the nodes that are being planned.
    pub(super) fn defer_update(&mut self, what: String, why: String) {
        for name in &self.ctx.observation.cluster.wanted {
            self.plan.update_delays.insert(name.clone(), why.clone());
        }
        self.plan.defer(what, why);
    }

    fn may_replace(&self, name: &str, is_dead: bool) -> bool {
        // A trial has just ended, and only the next plan knows whether its spec is rolled back.
        if self.ctx.tracker.trials.has_ended(self.ctx.observation) {
            return false;
        }
        match self.situation.phase {
            Phase::Healthy => true,
            // The step names the primary only if no other node can take over.
            Phase::Alone => is_dead || self.ctx.observation.view_needs(name),
            // Roles may change before the deletion takes effect.
            phase if phase.is_brief() => false,
            // No working pod can be spared, but replacing a dead one may end the trouble.
            _ => is_dead,
        }
    }

    /// A new pod that never becomes healthy stops the rolling update. The other pods stay as they
    /// are until a newer spec replaces it.
    fn handle_blocked_rollout(&mut self, name: &str, left: usize, why: &str) {
        let observation = self.ctx.observation;
        let tracker = self.ctx.tracker;
        let pod = observation.node(name).and_then(NodeFacts::active_pod);
        let (Some(pod), Some(blocked)) = (pod, &tracker.rollout_blocked_on) else {
            return;
        };
        let is_healthy = tracker.timers.healthy.started_at().is_some();
        if !is_healthy || !self.wait_since(blocked.since, limits::POD_STUCK_MS) {
            return;
        }
        let due = rollout::due(observation, name).filter(|due| {
            !observation.view_needs(name)
                && !due.role_only
                && !due.may_recover
                && due.hold.is_none()
        });
        let Some(due) = due else {
            let message = format!(
                "the rolling update has stopped: {why}; {left} more pods stay as they are until \
                 it is healthy"
            );
            return self.plan.emit(EventReason::RolloutStopped, message);
        };
        // If the newer spec is refused, the successor is outdated too, and gets its own time.
        if !self.plan.deletes_a_pod() && self.wait_since(pod.since, limits::POD_STUCK_MS) {
            let why = format!("{why}; there is a newer spec");
            self.plan.act(due.replace(true), why);
        }
    }
}
