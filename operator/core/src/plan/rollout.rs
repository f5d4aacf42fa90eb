//! Carries out the next step of a rolling update.

use standby_api::v1alpha1::reasons::{EventReason, Phase};

use super::planner::Planner;
use crate::limits;
use crate::model::{Action, NodeFacts};
use crate::rules::rollout::{self, RolloutStep};

impl Planner<'_> {
    /// Replaces the next pod, one at a time, and sets the disruption budget.
    pub(super) fn plan_rollout(&mut self) {
        let observation = self.ctx.observation;
        let step = rollout::next_step(observation);
        match &step {
            RolloutStep::Replace {
                node,
                uid,
                dead,
                why,
                ..
            } if !self.plan.deletes_a_pod() && self.phase_allows_replacement(*dead) => {
                let delete = Action::DeletePod {
                    node: node.clone(),
                    uid: uid.clone(),
                    force: false,
                };
                self.plan.act(delete, why);
            }
            RolloutStep::Waiting { left, on, why } => {
                self.plan.defer(
                    format!("replace {left} pods, one at a time"),
                    format!("waiting: {why}"),
                );
                if let Some(name) = on {
                    self.handle_blocked_rollout(name, *left, why);
                }
            }
            _ => {}
        }
        let is_steady = self.situation.phase == Phase::Healthy && !step.is_disruptive();
        self.plan.min_available = rollout::min_available(observation, is_steady);
        self.plan.rollout = step;
    }

    fn phase_allows_replacement(&self, is_dead: bool) -> bool {
        match self.situation.phase {
            Phase::Healthy => true,
            Phase::Alone => is_dead || self.ctx.observation.cluster.wanted.len() == 1,
            // These phases are transient, and roles may change before the deletion takes effect.
            Phase::ViewUnknown
            | Phase::FirstView
            | Phase::Recovering
            | Phase::Adopting
            | Phase::FailingOver
            | Phase::SwitchingOver
            | Phase::Deleting
            | Phase::Hibernating
            | Phase::Hibernated => false,
            _ => is_dead,
        }
    }

    /// A new pod that never becomes healthy stops the rolling update. The other pods stay as they
    /// are until a newer spec replaces it.
    fn handle_blocked_rollout(&mut self, name: &str, left: usize, why: &str) {
        let (observation, tracker) = (self.ctx.observation, self.ctx.tracker);
        let pod = observation.node(name).and_then(NodeFacts::active_pod);
        let blocked = tracker
            .rollout_blocked_on
            .as_ref()
            .filter(|blocked| blocked.node == name);
        let (Some(pod), Some(blocked)) = (pod, blocked) else {
            return;
        };
        let is_healthy = tracker.timers.healthy.started_at().is_some();
        if !is_healthy || !self.wait_since(blocked.since, limits::POD_STUCK_MS) {
            return;
        }
        let is_replaceable = !observation.view_needs(name)
            && rollout::due(observation, name)
                .is_some_and(|due| !due.role_only && !due.may_recover);
        if !is_replaceable {
            let message = format!(
                "the rolling update has stopped: {why}; {left} more pods stay as they are until \
                 it is healthy"
            );
            self.plan.emit(EventReason::RolloutStopped, message);
        } else if !self.plan.deletes_a_pod() {
            let why = format!("{why}; there is a newer spec");
            self.plan.act(Action::delete_pod(name, pod), why);
        }
    }
}
