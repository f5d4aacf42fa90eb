//! Applies a plan's background actions, one API call at a time.

use standby_operator_core::build::pod;
use standby_operator_core::plan::{Action, Plan};
use standby_operator_core::validate::ValidatedCluster;

use super::OperatorEvent;
use crate::api::{ApiRequest, Purpose, Response};
use crate::time::{SECOND, Time};
use crate::world::World;

/// Timeout of a background API call.
const CALL_TIMEOUT: Time = 5 * SECOND;
/// Maximum retry backoff.
const RETRY_MAX_MS: u64 = 10_000;

impl World {
    /// Queues the plan's background actions, unless earlier ones are still being applied.
    pub(super) fn queue_background_actions(&mut self, which: usize, plan: &Plan) {
        let now = self.operator_now(which);
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        if actor.busy || !actor.work_retry.may(now) {
            return;
        }
        let actions = plan.actions.iter().map(|planned| &planned.action);
        let rest: Vec<Action> = actions
            .filter(|action| !action.is_on_failover_path())
            .cloned()
            .collect();
        if rest.is_empty() {
            return;
        }
        for action in &rest {
            self.report.action(action);
        }
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        actor.work.extend(rest);
        actor.busy = true;
        actor.work_failed = false;
        self.schedule_for_operator(which, 0, OperatorEvent::Background);
    }

    /// Applies the next queued action, or finishes the batch.
    pub(super) fn apply_next_action(&mut self, which: usize) {
        let now = self.operator_now(which);
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        let Some(action) = actor.work.front() else {
            actor.busy = false;
            let done = !actor.work_failed;
            actor.work_retry.note(done, now, RETRY_MAX_MS);
            self.wake(which);
            return;
        };
        match action.clone() {
            // Only an uncached read shows whether the volume is safe to delete.
            Action::DeletePvc { .. } => {
                self.call(which, Purpose::CheckPvc, ApiRequest::ReadView, CALL_TIMEOUT)
            }
            action => {
                if let Some(request) = request_for(&action, which, self) {
                    self.call(which, Purpose::Background, request, CALL_TIMEOUT);
                    return;
                }
                if let Some(actor) = &mut self.operators[which].actor {
                    actor.work.pop_front();
                }
                self.schedule_for_operator(which, 0, OperatorEvent::Background);
            }
        }
    }

    pub(super) fn on_background_response(
        &mut self,
        which: usize,
        purpose: Purpose,
        answer: &Response,
    ) {
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        let Some(action) = actor.work.front().cloned() else {
            return;
        };
        if purpose == Purpose::CheckPvc {
            let Action::DeletePvc { node, uid } = action else {
                return;
            };
            let deletable = matches!(answer, Response::View(Some((view, _)))
                if view.complete.iter().all(|complete| complete.name != node));
            if deletable {
                self.call(
                    which,
                    Purpose::Background,
                    ApiRequest::DeletePvc(node, uid),
                    CALL_TIMEOUT,
                );
                return;
            }
        }
        // Deleting a missing object or creating an existing one counts as success.
        let done = matches!(
            answer,
            Response::Written(_) | Response::NotFound | Response::Conflict | Response::View(_)
        );
        actor.work_failed |= !done;
        actor.work.pop_front();
        self.schedule_for_operator(which, 0, OperatorEvent::Background);
    }
}

fn cluster_of(world: &World, which: usize) -> Option<&ValidatedCluster> {
    let actor = world.operators[which].actor.as_ref()?;
    actor.cluster.as_deref()
}

/// The API request for an action, or `None` if the simulation does not implement it.
fn request_for(action: &Action, which: usize, world: &mut World) -> Option<ApiRequest> {
    Some(match action {
        Action::CreatePvc { node } => {
            let cluster = cluster_of(world, which)?;
            let (retain, bytes) = (cluster.storage.retain, cluster.storage.size_bytes);
            ApiRequest::CreatePvc(node.clone(), !retain, bytes)
        }
        Action::ExpandPvc { node, bytes } => ApiRequest::ExpandPvc(node.clone(), *bytes),
        Action::CreatePod { node } => {
            let built_from = pod::built_from(cluster_of(world, which)?);
            ApiRequest::CreatePod(node.clone(), built_from)
        }
        Action::DeletePod { node, uid, force } => {
            ApiRequest::DeletePod(node.clone(), uid.clone(), *force)
        }
        Action::Release => ApiRequest::Release,
        Action::OwnPvc { node } => ApiRequest::OwnPvc(node.clone(), true),
        Action::LabelPod { node, role } => ApiRequest::LabelPod(node.clone(), (*role).to_owned()),
        Action::RetainPvcs { nodes } => ApiRequest::OwnPvc(nodes.first()?.clone(), false),
        other => {
            world.report.unimplemented_action(other);
            return None;
        }
    })
}
