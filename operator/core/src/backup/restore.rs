//! Runs the pod that fills the first node's volume, and reports on it in the condition `Restored`.

use jiff::SignedDuration;
use standby_api::backup::{Bootstrap, CONDITION_RESTORED};
use standby_api::names;
use standby_api::v1alpha1::reasons::{BackupReason as Reason, EventReason, Phase};

use super::limits::RESTORE_RECOVERED_MINUTES;
use super::{Inputs, Pass, State};
use crate::model::{Exit, NodeFacts, Recorded, TaskPod};
use crate::resources::backup::{self, Task};
use crate::rules::{Context, restore};
use crate::status::fields::{truncate, truncate_text};

/// The schema's maximum length of a cluster ID.
const ID_LENGTH_MAX: usize = 64;

impl<'a> Inputs<'a> {
    pub(super) fn context(self) -> Context<'a> {
        Context::new(self.observation, self.tracker, self.moment.now)
    }
}

impl Pass<'_> {
    pub(super) fn supervise_restore(&mut self) {
        let inputs = self.inputs;
        let Some(bootstrap) = &inputs.cluster.backups.bootstrap else {
            return;
        };
        let mut pod = inputs.pod(Task::Restore);
        if let Some((_, node)) = restore::first_node(inputs.context()) {
            let pvc = node.and_then(|node| node.pvc.as_ref());
            let uid = pvc.filter(|pvc| pvc.is_usable()).map(|pvc| &pvc.uid);
            // A pod for another PVC says nothing about this one, and keeps the old one from going.
            pod = pod.filter(|pod| uid.is_some() && pod.subject.as_ref() == uid);
            match (inputs.pod(Task::Restore), pod) {
                (Some(_), None) => self.delete(Task::Restore, "its volume is gone"),
                _ => self.run_restore(bootstrap, node, pod),
            }
        } else if (inputs.facts.stored.as_ref()).is_some_and(|it| it.epoch.is_some()) {
            self.delete(Task::Restore, "the cluster has started");
        }
        // From then on, the condition describes the mirror.
        if self.status.mirror.is_none() {
            self.report_restore(pod);
        }
    }

    fn run_restore(&mut self, source: &Bootstrap, node: Option<&NodeFacts>, pod: Option<&TaskPod>) {
        let inputs = self.inputs;
        let Some((node, pvc)) = node.and_then(|node| Some((node, node.pvc.as_ref()?))) else {
            return;
        };
        if restore::awaiting_data(inputs.context()).is_none() || !pvc.is_usable() {
            return;
        }
        if inputs.cluster.hibernated {
            return self.delete(Task::Restore, "spec.hibernated is true");
        }
        let Some(wanted) = backup::restore(inputs.cluster, source, &pvc.uid) else {
            return;
        };
        match pod {
            // While the view is unknown, there may be one.
            None if node.pod.is_none() && inputs.observation.recorded == Recorded::Absent => {
                self.create(Task::Restore, wanted);
            }
            Some(pod) if pod.finished => self.delete(Task::Restore, "it has terminated"),
            Some(pod) if pod.built_from.as_ref() != wanted.built_from() => {
                self.delete(Task::Restore, "the spec has changed");
            }
            None | Some(_) => {}
        }
    }

    fn report_restore(&mut self, pod: Option<&TaskPod>) {
        let (inputs, ctx) = (self.inputs, self.inputs.context());
        let exit = pod.and_then(|pod| pod.exit.as_ref());
        let source = exit.and_then(|exit| exit.cluster_id.as_deref());
        let source = source.filter(|id| !id.is_empty());
        let source = source.map(|id| truncate(id, ID_LENGTH_MAX));
        self.status.restored_from = source.or_else(|| inputs.previous?.restored_from.clone());

        let is_awaited = restore::awaiting_data(ctx).is_some();
        let is_empty = restore::missing_data(ctx);
        let is_empty = is_empty.filter(|_| inputs.plan.phase == Phase::AwaitingNodes);
        let previous = inputs.previous_condition(CONDITION_RESTORED);
        let state = match (is_empty, exit, previous) {
            (Some(why), ..) => State::fails(Reason::VolumeError, why),
            (_, Some(exit), _) if exit.succeeded => State::holds(Reason::Restored, &exit.message),
            (_, Some(exit), _) if is_awaited && pod.is_some_and(|it| is_failing(inputs, it)) => {
                failure(inputs, exit)
            }
            _ if is_awaited => State::fails(Reason::Restoring, progress(inputs)),
            (_, _, Some(previous)) if previous.status == "True" => {
                return self.keep_condition(previous);
            }
            _ if restore::first_node(ctx).is_some() => {
                State::holds(Reason::Restored, "the first node has the data")
            }
            _ => State::fails(
                Reason::NotRestored,
                "spec.bootstrap was ignored, because the cluster has adopted volumes or copies \
                 another site",
            ),
        };
        if state.reason == Reason::Restored && inputs.cluster.backups.followed().is_some() {
            let message = format!("{}; the nodes are starting", state.message);
            return self.publish_restore(&State::fails(Reason::Restoring, message));
        }
        self.publish_restore(&state);
    }

    pub(super) fn stall(&mut self, message: &str) {
        let idle = State::fails(Reason::RestoreFailed, message);
        self.set_condition(names::CONDITION_RECONCILING, &idle);
        let stalled = State::holds(Reason::RestoreFailed, message);
        self.set_condition(names::CONDITION_STALLED, &stalled);
    }

    fn publish_restore(&mut self, state: &State) {
        let has_changed = self.set_condition(CONDITION_RESTORED, state);
        let message = format!("{}: {}", state.reason, state.message);
        let (event, headline) = match state.reason {
            Reason::Restored => (Some(EventReason::Restored), None),
            Reason::NotRestored => (Some(EventReason::RestoreFailed), None),
            Reason::Restoring => (None, Some("Restoring")),
            _ => {
                self.stall(&message);
                let headline = "Waiting for user action: the restore failed";
                (Some(EventReason::RestoreFailed), Some(headline))
            }
        };
        if let Some(event) = event.filter(|_| has_changed) {
            self.emit(event, message);
        }
        let plan = self.inputs.plan;
        let is_starting = plan.phase == Phase::AwaitingNodes && plan.withheld.is_none();
        if let Some(headline) = headline.filter(|_| is_starting) {
            self.status.phase = Some(headline.to_owned());
            self.status.why = Some(truncate_text(&state.message));
        }
    }
}

/// A process that the kernel killed has had no chance to name the cause.
fn failure(inputs: Inputs<'_>, exit: &Exit) -> State {
    let bootstrap = inputs.cluster.backups.bootstrap.as_ref();
    if bootstrap.is_some_and(|it| it.etcd.is_some()) && exit.message.starts_with("OOMKilled") {
        let message = format!("raise spec.resources.limits.memory: {}", exit.message);
        return State::fails(Reason::SourceExceedsMemory, message);
    }
    State::reported(&exit.reason, &exit.message)
}

/// Whether the pod's last failure still stands. It does not if the pod was interrupted, or if the
/// next attempt has clearly got further.
fn is_failing(inputs: Inputs<'_>, pod: &TaskPod) -> bool {
    let limit = SignedDuration::from_mins(RESTORE_RECOVERED_MINUTES);
    let has_recovered = |since| inputs.moment.wall.duration_since(since) >= limit;
    !pod.deleting && !pod.started_at.is_some_and(has_recovered)
}

fn progress(inputs: Inputs<'_>) -> String {
    let first = restore::first_node(inputs.context());
    if let Some((name, Some(node))) = first
        && node.pvc.as_ref().is_some_and(|pvc| pvc.lost)
    {
        return format!("the volume of {name} is lost: delete its PVC to restore again");
    }
    inputs.why_not_running(Task::Restore).unwrap_or_else(|| {
        let name = Task::Restore.pod_name(&inputs.cluster.name);
        format!("pod {name} is restoring; its log shows the progress")
    })
}
