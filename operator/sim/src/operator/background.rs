//! Applies a plan's background actions, one API call at a time.

use standby_operator_core::model::{Action, PlannedAction};
use standby_operator_core::resources::pod;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::OperatorEvent;
use super::actor::Done;
use crate::api::{ActorCall, ApiRequest, Response};
use crate::workload::Workload;
use crate::world::World;

/// A running batch of background actions.
#[derive(Debug)]
pub(super) struct Batch {
    actions: Vec<PlannedAction>,
    /// Index of the action that is being applied.
    next: usize,
    failed: bool,
}

impl Batch {
    fn current(&self) -> Option<Action> {
        let planned = self.actions.get(self.next)?;
        Some(planned.action.clone())
    }
}

impl<W: Workload> World<W> {
    fn batch(&mut self, which: usize) -> Option<&mut Batch> {
        self.actor(which)?.batch.as_mut()
    }

    /// Starts applying `actions` if the reconciler allows another batch.
    pub(super) fn start_batch(&mut self, which: usize, actions: Vec<PlannedAction>) {
        let now = self.operator_now(which);
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        if actions.is_empty() || !actor.reconciler.background().try_start(now) {
            return;
        }
        for planned in &actions {
            self.report.action(&planned.action);
        }
        actor.batch = Some(Batch {
            actions,
            next: 0,
            failed: false,
        });
        self.schedule_for_operator(which, 0, OperatorEvent::Background);
    }

    /// Applies the next action, or finishes the batch.
    pub(super) fn apply_next_action(&mut self, which: usize) {
        let Some(batch) = self.batch(which) else {
            return;
        };
        match batch.current() {
            None => {
                let batch = self.actor(which).and_then(|actor| actor.batch.take());
                let executed = batch
                    .filter(|batch| !batch.failed)
                    .map(|batch| batch.actions);
                self.deliver_to_actor(which, Done::Batch(executed));
            }
            // Only an uncached read shows whether the volume is safe to delete.
            Some(Action::DeletePvc { .. }) => {
                self.actor_call(which, ActorCall::CheckPvc, ApiRequest::ReadView);
            }
            Some(action) => match request_for(&action, which, self) {
                Some(request) => self.actor_call(which, ActorCall::Background, request),
                None => self.finish_action(which, true),
            },
        }
    }

    pub(super) fn on_background_response(
        &mut self,
        which: usize,
        call: ActorCall,
        response: &Response,
    ) {
        let action = self.batch(which).and_then(|batch| batch.current());
        if call == ActorCall::CheckPvc
            && let Some(Action::DeletePvc { node, uid, .. }) = action
            && matches!(response, Response::View(Some((view, _))) if !view.needs(&node))
        {
            return self.actor_call(
                which,
                ActorCall::Background,
                ApiRequest::DeletePvc(node, uid),
            );
        }
        // Deleting a missing object or creating an existing one counts as success.
        let succeeded = matches!(
            response,
            Response::Written(_) | Response::NotFound | Response::Conflict | Response::View(_)
        );
        self.finish_action(which, succeeded);
    }

    fn finish_action(&mut self, which: usize, succeeded: bool) {
        if let Some(batch) = self.batch(which) {
            batch.failed |= !succeeded;
            batch.next += 1;
            self.schedule_for_operator(which, 0, OperatorEvent::Background);
        }
    }
}

fn cluster_of(world: &World<impl Workload>, which: usize) -> Option<&ValidatedCluster> {
    let actor = world.operators[which].actor.as_ref()?;
    actor.reconciler.spec().cluster().map(AsRef::as_ref)
}

/// The API request for an action, or `None` if the simulation does not implement it.
fn request_for(
    action: &Action,
    which: usize,
    world: &mut World<impl Workload>,
) -> Option<ApiRequest> {
    Some(match action {
        Action::CreatePvc { node, bytes } => {
            let retain = cluster_of(world, which)?.storage.retain;
            ApiRequest::CreatePvc(node.clone(), !retain, *bytes)
        }
        Action::ExpandPvc { node, bytes } => ApiRequest::ExpandPvc(node.clone(), *bytes),
        Action::CreatePod { node, revision, .. } => {
            let cluster = cluster_of(world, which)?.for_node(node);
            let built_from = pod::built_from(cluster.at(*revision));
            ApiRequest::CreatePod(node.clone(), built_from)
        }
        // This API server accepts every pod, so a dry run would pass.
        Action::DeletePod {
            node, uid, force, ..
        } => ApiRequest::DeletePod(node.clone(), uid.clone(), *force),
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
