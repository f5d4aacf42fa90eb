//! Sends a plan's commands to the nodes and publishes the read-write endpoint.

use std::rc::Rc;

use standby_core::View;
use standby_operator_core::build::view::loss_summary;
use standby_operator_core::observe::{Observation, Recorded};
use standby_operator_core::plan::{Action, Plan};

use super::{HOT, HOT_RETRY_MAX_MS, REAPPLY_INTERVAL};
use crate::api::{ApiRequest, Purpose, Response, Target};
use crate::operator::stream::Commands;
use crate::world::{Push, World};

/// The view as pushed to nodes, including the approved data losses.
fn with_losses(view: &View, observation: &Observation) -> View {
    View {
        loss: loss_summary(&observation.losses),
        ..view.clone()
    }
}

impl World {
    pub(super) fn send_plan_commands(
        &mut self,
        which: usize,
        observation: &Observation,
        plan: &Plan,
    ) {
        let pods = self.operators[which].cache.pods.1.clone();
        let push = plan
            .actions
            .iter()
            .find_map(|planned| match &planned.action {
                Action::PushView {
                    await_nodes,
                    previous_stopped,
                } => Some(Rc::new(Push {
                    view: observation
                        .view()
                        .map(|view| with_losses(view, observation)),
                    await_nodes: await_nodes.clone(),
                    previous_stopped: *previous_stopped,
                    peers: pods
                        .iter()
                        .filter_map(|(name, pod)| Some((name.clone(), pod.ip?)))
                        .collect(),
                })),
                _ => None,
            });
        let Some(push) = push else { return };
        let step_down = plan
            .actions
            .iter()
            .find_map(|planned| match &planned.action {
                Action::StepDown { node, epoch } => Some((node.clone(), *epoch)),
                _ => None,
            });
        let Some(actor) = &self.operators[which].actor else {
            return;
        };
        let names: Vec<String> = actor.streams.keys().cloned().collect();
        for name in names {
            let step_down = step_down.as_ref().filter(|(node, _)| *node == name);
            let commands = Commands {
                push: Some(push.clone()),
                step_down: step_down.map(|(_, epoch)| *epoch),
            };
            self.set_commands(which, &name, commands);
        }
    }

    pub(super) fn publish_endpoint(&mut self, which: usize, plan: &Plan) {
        let now = self.operator_now(which);
        let pods = self.operators[which].cache.pods.1.clone();
        let wanted: Option<Target> =
            plan.actions
                .iter()
                .find_map(|planned| match &planned.action {
                    Action::PublishEndpoint { node, .. } => {
                        let ip = pods.get(node).and_then(|pod| pod.ip);
                        Some(ip.map(|ip| (node.clone(), ip)))
                    }
                    Action::WithdrawEndpoint => Some(None),
                    _ => None,
                });
        let Some(target) = wanted else { return };
        let cached_version = self.operators[which].cache.slice.1;
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        if actor.publishing.is_none()
            && actor.slice_version.is_some()
            && cached_version > actor.slice_version
        {
            // Another operator wrote the EndpointSlice, and may have changed the view too.
            (actor.published, actor.slice_version) = (None, cached_version);
            actor.recorded = Recorded::Unknown;
            return self.wake(which);
        }
        let written = actor
            .published
            .as_ref()
            .is_some_and(|(is, at)| *is == target && now.since(*at) < REAPPLY_INTERVAL);
        if written || actor.publishing.is_some() || !actor.publish_retry.may(now) {
            return;
        }
        actor.publishing = Some(target.clone());
        let version = actor.slice_version;
        self.call(
            which,
            Purpose::PublishEndpoint,
            ApiRequest::WriteSlice(target, version),
            HOT,
        );
    }

    pub(in crate::operator) fn on_publish_response(&mut self, which: usize, response: &Response) {
        let now = self.operator_now(which);
        let Some(actor) = &mut self.operators[which].actor else {
            return;
        };
        let Some(target) = actor.publishing.take() else {
            return;
        };
        match response {
            Response::Written(version) => {
                actor.slice_version = Some(*version);
                if let Some((name, _)) = &target {
                    actor.tracker.endpoint_published(name, now);
                }
                actor.published = Some((target, now));
                actor.publish_retry.note(true, now, HOT_RETRY_MAX_MS);
            }
            failed => {
                if !matches!(failed, Response::Timeout) {
                    // Another writer changed or deleted the EndpointSlice.
                    actor.slice_version = None;
                }
                // The write may have succeeded, so the current content is unknown.
                actor.published = None;
                actor.publish_retry.note(false, now, HOT_RETRY_MAX_MS);
            }
        }
        self.wake(which);
    }
}
