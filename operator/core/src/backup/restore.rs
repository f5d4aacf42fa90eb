//! Runs the pod that fills the first node's volume, and reports on it in the condition `Restored`.
//!
//! Without `spec.bootstrap`, the pod looks at the cluster's own archive (`backup.onCreate`). If it
//! finds none, that is recorded in the status, and only the stored record lets the cluster start empty.
//!
//! An init container would not do, because it runs again whenever the node's pod restarts.

use jiff::SignedDuration;
use standby_api::backup::RestoreFallback;
use standby_api::reasons::{BackupReason as Reason, EventReason, Phase};

use super::failure::{ARCHIVE_STORE, describe};
use super::limits::RESTORE_RECOVERED_MINUTES;
use super::{Inputs, Pass, State};
use crate::model::{Exit, NodeFacts, Recorded, TaskPod};
use crate::resources::backup::{self, Task, TaskObjects};
use crate::rules::{Context, restore};
use crate::status::Aspect;
use crate::status::fields::truncate;

/// The schema's maximum length of a cluster ID.
pub(super) const ID_LENGTH_MAX: usize = 64;

impl<'a> Inputs<'a> {
    pub(super) fn context(self) -> Context<'a> {
        Context::new(self.observation, self.tracker, self.moment.now)
    }

    /// The pod that should fill the PVC with this UID.
    fn restore_pod(self, uid: &str) -> Option<TaskObjects> {
        let backups = &self.cluster.backups;
        if let Some(archive) = backups.archive_to_restore() {
            return Some(backup::restore_if_present(self.cluster, archive, uid));
        }
        backup::restore(self.cluster, backups.bootstrap.as_ref()?, uid)
    }

    /// The record that the spec's store has no archive for the PVC with this UID, if that is known.
    fn fallback(self, uid: &str, pod: Option<&TaskPod>) -> Option<Box<RestoreFallback>> {
        let archive = self.cluster.backups.archive_to_restore()?;
        let record = RestoreFallback {
            pvc_uid: uid.to_owned(),
            location: backup::location(self.cluster, &archive.store),
        };
        // A pod that was built from an earlier spec may have listed another location.
        let has_found_none = |pod: &TaskPod| {
            let wanted = backup::restore_if_present(self.cluster, archive, uid);
            pod.exit.as_ref().is_some_and(Exit::found_no_archive)
                && pod.built_from.as_ref() == wanted.built_from()
        };
        let known = self
            .previous
            .and_then(|status| status.restore_fallback.as_deref());
        (known == Some(&record) || pod.is_some_and(has_found_none)).then(|| Box::new(record))
    }

    /// Whether the archiver of a deleted cluster with this name still runs. The restore must wait,
    /// because that archiver uploads its last writes while it terminates.
    fn awaits_earlier_archiver(self) -> bool {
        self.pod(Task::Archive).is_some_and(|pod| !pod.finished)
    }
}

impl Pass<'_> {
    pub(super) fn supervise_restore(&mut self) {
        let inputs = self.inputs;
        // The archiver needs the source's ID even if `backup.onCreate` is changed later.
        self.status.restored_from = inputs
            .previous
            .and_then(|status| status.restored_from.clone());
        if !inputs.cluster.backups.may_restore() {
            return self.delete(Task::Restore, "the spec asks for no restore");
        }
        let mut fallback = inputs
            .previous
            .and_then(|status| status.restore_fallback.clone());
        let mut pod = inputs.pod(Task::Restore);
        if let Some((_, node)) = restore::first_node(inputs.context()) {
            let pvc = node.and_then(|node| node.pvc.as_ref());
            let uid = pvc.filter(|pvc| pvc.is_usable()).map(|pvc| &pvc.uid);
            // A pod for another PVC says nothing about this one, and keeps the old one from going.
            pod = pod.filter(|pod| uid.is_some() && pod.subject.as_ref() == uid);
            fallback = uid.and_then(|uid| inputs.fallback(uid, pod));
            match (inputs.pod(Task::Restore), pod) {
                (Some(_), None) => self.delete(Task::Restore, "its volume is gone"),
                // The pod found no archive. It is kept, because the status may not be stored yet.
                _ if fallback.is_some() => {}
                _ => self.run_restore(node, pod),
            }
        } else if (inputs.facts.stored.as_ref()).is_some_and(|stored| stored.epoch.is_some()) {
            self.delete(Task::Restore, "the cluster has started");
        }
        self.status.restore_fallback = fallback;
        // From then on, the condition describes the mirror.
        if self.status.mirror.is_none() {
            self.report_restore(pod);
        }
    }

    fn run_restore(&mut self, node: Option<&NodeFacts>, pod: Option<&TaskPod>) {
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
        let Some(wanted) = inputs.restore_pod(&pvc.uid) else {
            return;
        };
        match pod {
            None if inputs.awaits_earlier_archiver() => {}
            // While the view is unknown, there may be one.
            None if node.pod.is_none() && inputs.observation.recorded == Recorded::Absent => {
                self.create(Task::Restore, wanted);
            }
            Some(pod) => self.delete_if_obsolete(Task::Restore, pod, &wanted),
            None => {}
        }
    }

    fn report_restore(&mut self, pod: Option<&TaskPod>) {
        let inputs = self.inputs;
        let ctx = self.inputs.context();
        let backups = &inputs.cluster.backups;
        let exit = pod.and_then(|pod| pod.exit.as_ref());
        let exit = exit.filter(|exit| !exit.found_no_archive());
        let source = exit.and_then(|exit| exit.cluster_id.as_deref());
        if let Some(id) = source.filter(|id| !id.is_empty()) {
            self.status.restored_from = Some(truncate(id, ID_LENGTH_MAX));
        }

        let is_awaited = restore::awaiting_data(ctx).is_some();
        let is_pod_failing = is_awaited && pod.is_some_and(|pod| is_failing(inputs, pod));
        let missing_data =
            restore::missing_data(ctx).filter(|_| inputs.plan.phase == Phase::AwaitingNodes);
        let previous = inputs.previous_condition(Aspect::Restore);
        let fallback = self.status.restore_fallback.as_deref();
        let has_other_source = restore::had_view(ctx) || inputs.cluster.sites.is_replica();
        let first = inputs.observation.cluster.wanted.first();
        let first = first.and_then(|name| inputs.observation.node(name));
        let is_adopted = first.is_some_and(|node| !node.pvc_created_for_cluster);
        let not_restored = State::fails(
            Reason::NotRestored,
            "nothing was restored, because the cluster has adopted volumes or copies another site",
        );
        let state = if let Some(why) = missing_data {
            State::fails(Reason::VolumeError, why)
        } else if is_adopted && exit.is_some_and(|exit| exit.succeeded && exit.index.is_none()) {
            not_restored
        } else if let Some(exit) = exit.filter(|exit| exit.succeeded) {
            success(inputs, exit)
        } else if let Some(exit) = exit.filter(|_| is_pod_failing) {
            failure(inputs, exit)
        } else if is_awaited {
            State::fails(Reason::Restoring, progress(inputs))
        } else if let Some(fallback) = fallback.filter(|_| backups.bootstrap.is_none()) {
            let location = &fallback.location;
            State::fails(
                Reason::NoArchive,
                format!("the cluster started empty, because there was no archive at {location}"),
            )
        } else if let Some(previous) = previous.filter(|previous| previous.status == "True") {
            return self.problems.set(Aspect::Restore, State::stored(previous));
        } else if restore::first_node(ctx).is_some() {
            State::holds(Reason::Restored, "the first node has the data")
        } else if previous.is_none() && has_other_source && backups.bootstrap.is_none() {
            // `backup.onCreate` does not apply to a running cluster or a replica cluster.
            return;
        } else {
            not_restored
        };
        if state.reason == Reason::Restored && backups.followed().is_some() {
            let message = format!("{}; the nodes are starting", state.message);
            return self.publish_restore(&State::fails(Reason::Restoring, message));
        }
        self.publish_restore(&state);
    }

    /// The failure replaces the other causes, because the nodes know only that they wait.
    pub(super) fn stall(&mut self, message: &str) {
        self.problems
            .set(Aspect::Change, State::holds(Reason::RestoreFailed, message));
        self.problems
            .set(Aspect::Stall, State::fails(Reason::RestoreFailed, message));
    }

    fn publish_restore(&mut self, state: &State) {
        let has_changed = self.report(Aspect::Restore, state);
        let message = format!("{}: {}", state.reason, state.message);
        let event = match state.reason {
            Reason::Restored => EventReason::Restored,
            // Retained volumes are newer than the backups, so only an explicit request is missed.
            Reason::NotRestored if self.inputs.cluster.backups.restores_if_present => return,
            Reason::NotRestored => EventReason::RestoreFailed,
            Reason::NoArchive => EventReason::NoArchive,
            // The nodes know nothing about the pod that they wait for.
            Reason::Restoring if self.problems.has(Aspect::Stall) => {
                let cause = Aspect::Stall.problem(state.reason, &state.message);
                return self.problems.list.push(cause);
            }
            Reason::Restoring => return,
            _ => {
                self.stall(&message);
                EventReason::RestoreFailed
            }
        };
        if has_changed {
            self.emit(event, message);
        }
    }
}

/// The state after a successful restore. Its message names the location that `backup.onCreate`
/// looked at, because a wrong one would otherwise go unnoticed.
fn success(inputs: Inputs<'_>, exit: &Exit) -> State {
    let message = match inputs.cluster.backups.archive_to_restore() {
        Some(archive) => {
            let location = backup::location(inputs.cluster, &archive.store);
            format!("{}; backup.onCreate looks at {location}", exit.message)
        }
        None => exit.message.clone(),
    };
    State::holds(Reason::Restored, message)
}

pub(super) fn failure(inputs: Inputs<'_>, exit: &Exit) -> State {
    let backups = &inputs.cluster.backups;
    let reported = State::reported(&exit.reason, &exit.message);
    if backups.restores_if_present && reported.reason == Reason::ArchiveAmbiguous {
        let fix = "backup.onCreate cannot choose: delete the cluster, and create it again with \
                   spec.bootstrap.restore.clusterId";
        return State::fails(Reason::ArchiveAmbiguous, format!("{fix}; {}", exit.message));
    }
    // A process that the kernel killed has had no chance to name the cause.
    let bootstrap = backups.bootstrap.as_ref();
    let copies_etcd = bootstrap.is_some_and(|bootstrap| bootstrap.etcd.is_some());
    if copies_etcd && exit.is_out_of_memory {
        let message = format!("raise spec.resources.limits.memory: {}", exit.message);
        return State::fails(Reason::SourceExceedsMemory, message);
    }
    let store = match bootstrap {
        Some(from) if let Some(restore) = &from.restore => {
            Some(("spec.bootstrap.restore.store", &restore.store))
        }
        Some(from) => (from.etcd_snapshot.as_ref())
            .map(|snapshot| ("spec.bootstrap.etcdSnapshot.store", &snapshot.store)),
        None => (backups.archive.as_ref()).map(|archive| (ARCHIVE_STORE, &archive.store)),
    };
    match store {
        Some((path, store)) => describe(&reported, path, store),
        None => reported,
    }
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
    if inputs.pod(Task::Restore).is_none() && inputs.awaits_earlier_archiver() {
        let name = Task::Archive.pod_name(&inputs.cluster.name);
        return format!("waiting for pod {name} of the deleted cluster to upload its last writes");
    }
    inputs.why_not_running(Task::Restore).unwrap_or_else(|| {
        let name = Task::Restore.pod_name(&inputs.cluster.name);
        format!("pod {name} is restoring; its log shows the progress")
    })
}
