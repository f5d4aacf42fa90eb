//! Applies a plan's background actions, one API call at a time.

use standby_operator_core::build::pod;
use standby_operator_core::plan::{Action, Plan};
use standby_operator_core::validate::ValidatedCluster;

use super::OperatorEvent;
use crate::api::{Ask, Purpose, Response};
use crate::time::{SECOND, Time};
use crate::world::World;

/// Timeout of a background API call.
const USUAL: Time = 5 * SECOND;
/// Maximum retry backoff.
const RETRY_MAX_MS: u64 = 10_000;

impl World {
    /// Queues the plan's background actions, unless earlier ones are still being applied.
    pub(super) fn beside(&mut self, which: usize, plan: &Plan) {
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
        self.operator_later(which, 0, OperatorEvent::Work);
    }

    /// Applies the next queued action, or finishes the batch.
    pub(super) fn work_goes_on(&mut self, which: usize) {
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
            Action::DeletePvc { .. } => self.call(which, Purpose::Spare, Ask::ReadView, USUAL),
            action => {
                if let Some(ask) = asks(&action, which, self) {
                    self.call(which, Purpose::Work, ask, USUAL);
                    return;
                }
                if let Some(actor) = &mut self.operators[which].actor {
                    actor.work.pop_front();
                }
                self.operator_later(which, 0, OperatorEvent::Work);
            }
        }
    }

    pub(super) fn work_answered(&mut self, which: usize, purpose: Purpose, answer: &Response) {
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        let Some(action) = actor.work.front().cloned() else {
            return;
        };
        if purpose == Purpose::Spare {
            let Action::DeletePvc { node, uid } = action else {
                return;
            };
            let spare = matches!(answer, Response::View(Some((view, _)))
                if view.complete.iter().all(|complete| complete.name != node));
            if spare {
                self.call(which, Purpose::Work, Ask::DeletePvc(node, uid), USUAL);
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
        self.operator_later(which, 0, OperatorEvent::Work);
    }
}

fn cluster_of(world: &World, which: usize) -> Option<&ValidatedCluster> {
    let actor = world.operators[which].actor.as_ref()?;
    actor.cluster.as_deref()
}

/// The API request for an action, or `None` if the simulation does not implement it.
fn asks(action: &Action, which: usize, world: &mut World) -> Option<Ask> {
    Some(match action {
        Action::CreatePvc { node } => {
            let cluster = cluster_of(world, which)?;
            let (retain, bytes) = (cluster.storage.retain, cluster.storage.size_bytes);
            Ask::CreatePvc(node.clone(), !retain, bytes)
        }
        Action::ExpandPvc { node, bytes } => Ask::ExpandPvc(node.clone(), *bytes),
        Action::CreatePod { node } => {
            let built_from = pod::built_from(cluster_of(world, which)?);
            Ask::CreatePod(node.clone(), built_from)
        }
        Action::DeletePod { node, uid, force } => Ask::DeletePod(node.clone(), uid.clone(), *force),
        Action::Release => Ask::Release,
        Action::OwnPvc { node } => Ask::OwnPvc(node.clone(), true),
        Action::LabelPod { node, role } => Ask::LabelPod(node.clone(), (*role).to_owned()),
        Action::RetainPvcs { nodes } => Ask::OwnPvc(nodes.first()?.clone(), false),
        other => {
            world.report.not_carried_out(other);
            return None;
        }
    })
}
