//! Runs the pod that fills the first node's volume, and reports in the condition `Restored` what the
//! cluster has started from.
//!
//! An init container would not do, because it runs again whenever the node's pod restarts.

use jiff::SignedDuration;
use standby_api::backup::RestoreFallback;
use standby_api::names::ANNOTATION_START_FROM;
use standby_api::reasons::{BackupReason as Reason, EventReason, Phase};

use super::failure::{ARCHIVE_STORE, Diagnosis, describe};
use super::limits::RESTORE_RECOVERED_MINUTES;
use super::{Inputs, Pass, State};
use crate::model::{Exit, Recorded, StartVerdict, TaskPod};
use crate::resources::backup::{self, Task, TaskObjects};
use crate::rules::restore;
use crate::spec::requests::{Candidate, StartChoice};
use crate::status::fields::truncate;
use crate::status::{Aspect, late_secrets};

/// The schema's maximum length of a cluster ID.
pub(super) const ID_LENGTH_MAX: usize = 64;

impl Inputs<'_> {
    /// The pod that should fill the PVC with this UID.
    fn restore_pod(self, uid: &str) -> Option<TaskObjects> {
        let (backups, start) = (&self.cluster.backups, &self.plan.start);
        if let StartVerdict::From(Candidate::Archive(id)) = &start.verdict {
            let archive = backups.archive.as_ref()?;
            return Some(backup::restore_archive(
                self.cluster,
                archive,
                id,
                !start.is_chosen,
                uid,
            ));
        }
        backup::restore(self.cluster, backups.bootstrap.as_ref()?, uid)
    }

    /// Where the backups under the cluster's name are.
    fn own_location(self) -> Option<String> {
        let archive = self.cluster.backups.archive.as_ref()?;
        Some(backup::location(self.cluster, &archive.store))
    }

    fn restores_own_archive(self) -> bool {
        matches!(
            self.plan.start.verdict,
            StartVerdict::From(Candidate::Archive(_))
        )
    }

    /// The record that the cluster starts empty because its store has no archive, if it does.
    fn fallback(self) -> Option<Box<RestoreFallback>> {
        let (start, cluster) = (&self.plan.start, &self.observation.cluster);
        if start.verdict == StartVerdict::Started {
            return self.previous?.restore_fallback.clone();
        }
        let has_found_none = start.verdict == StartVerdict::From(Candidate::Empty)
            && !start.is_chosen
            && cluster.start.expects_data();
        let pvc = cluster
            .wanted
            .first()
            .and_then(|first| self.observation.pvc(first));
        Some(Box::new(RestoreFallback {
            location: self.own_location().filter(|_| has_found_none)?,
            pvc_uid: pvc.map_or_default(|pvc| pvc.uid.clone()),
        }))
    }
}

impl Pass<'_> {
    pub(super) fn supervise_restore(&mut self) {
        let inputs = self.inputs;
        let (observation, start) = (inputs.observation, &inputs.plan.start);
        let mut pod = inputs.pod(Task::Restore);
        if start.verdict == StartVerdict::Started {
            // The archiver needs the source's ID even if the spec no longer asks for a restore.
            self.status.restored_from = inputs
                .previous
                .and_then(|status| status.restored_from.clone());
            if inputs.is_start_stored() {
                self.delete(Task::Restore, "the cluster has started");
            }
        } else if start.needs_restore() {
            let uid = restore::target_pvc(observation, start).map(|pvc| &pvc.uid);
            // A pod for another PVC says nothing about this one, and keeps the old one from going.
            pod = pod.filter(|pod| uid.is_some() && pod.subject.as_ref() == uid);
            match (inputs.pod(Task::Restore), pod, uid) {
                (Some(_), None, _) => self.delete(Task::Restore, "its volume is gone"),
                (_, _, Some(uid)) => self.run_restore(uid, pod),
                _ => {}
            }
            self.status.restored_from = inputs
                .previous
                .and_then(|status| status.restored_from.clone())
                .filter(|_| restore::awaiting_data(observation, start).is_none());
        } else {
            // While the decision is open, the pod may have found the reason for that.
            let mut pvcs = observation
                .nodes
                .values()
                .filter_map(|facts| facts.pvc.as_ref());
            let subject = pod.take().and_then(|pod| pod.subject.as_ref());
            if !start.is_undecided()
                || !pvcs.any(|pvc| pvc.is_usable() && Some(&pvc.uid) == subject)
            {
                self.delete(Task::Restore, "the cluster does not start from its data");
            }
        }
        self.status.restore_fallback = inputs.fallback();
        let exit = pod
            .and_then(|pod| pod.exit.as_ref())
            .filter(|exit| exit.has_restored());
        if let Some(id) = exit
            .and_then(|exit| exit.cluster_id.as_deref())
            .filter(|id| !id.is_empty())
        {
            self.status.restored_from = Some(truncate(id, ID_LENGTH_MAX));
        }
        // With a mirror, the condition describes that.
        if self.status.mirror.is_none() && observation.cluster.start.expects_data() {
            self.report_restore(pod);
        }
    }

    fn run_restore(&mut self, uid: &str, pod: Option<&TaskPod>) {
        let inputs = self.inputs;
        let observation = inputs.observation;
        let Some(name) = restore::awaiting_data(observation, &inputs.plan.start) else {
            return;
        };
        if inputs.cluster.hibernated {
            return self.delete(Task::Restore, "spec.hibernated is true");
        }
        let Some(wanted) = inputs.restore_pod(uid) else {
            return;
        };
        let has_node = observation
            .node(name)
            .is_some_and(|facts| facts.pod.is_some());
        match pod {
            Some(pod) => self.delete_if_obsolete(Task::Restore, pod, &wanted),
            // While the view is unknown, there may be one.
            None if has_node || observation.recorded != Recorded::Absent => {}
            None if inputs.earlier_archiver().is_some() => {}
            None => self.create(Task::Restore, wanted),
        }
    }

    fn report_restore(&mut self, pod: Option<&TaskPod>) {
        let inputs = self.inputs;
        let (observation, start) = (inputs.observation, &inputs.plan.start);
        let exit = pod
            .and_then(|pod| pod.exit.as_ref())
            .filter(|exit| !exit.found_writer());
        let is_awaited = restore::awaiting_data(observation, start).is_some();
        let is_pod_failing = is_awaited && pod.is_some_and(|pod| is_failing(inputs, pod));
        let missing_data = restore::missing_data(observation, start)
            .filter(|_| inputs.plan.phase == Phase::AwaitingNodes);
        let previous = inputs.previous_condition(Aspect::Restore);
        let is_final = |reason: &str| {
            [Reason::Restored, Reason::NotRestored]
                .iter()
                .any(|known| known.as_str() == reason)
        };
        let not_restored =
            |why: &str| State::fails(Reason::NotRestored, format!("nothing was restored: {why}"));
        let state = if start.verdict == StartVerdict::Ask {
            not_restored(&start.why)
        } else if start.is_undecided() {
            return self.publish_restore(inputs.survey_state());
        } else if let Some(why) = missing_data {
            State::fails(Reason::VolumeError, why)
        } else if let Some(exit) = exit.filter(|exit| exit.succeeded) {
            success(inputs, exit)
        } else if let Some(exit) = exit.filter(|_| is_pod_failing) {
            return self.publish_restore(failure(inputs, exit));
        } else if is_awaited {
            State::fails(Reason::Restoring, progress(inputs))
        } else if let Some(fallback) = &self.status.restore_fallback {
            let location = &fallback.location;
            State::fails(
                Reason::NoArchive,
                format!("the cluster started empty, because there was no archive at {location}"),
            )
        } else if start.needs_restore() && previous.is_none_or(|previous| previous.status != "True")
        {
            State::holds(Reason::Restored, "the first node has the data")
        } else if !start.needs_restore() && start.verdict != StartVerdict::Started {
            let what = if start.needs_new_volumes() {
                "started empty"
            } else {
                "has adopted its volumes"
            };
            not_restored(&format!("the cluster {what}, because {}", start.why))
        } else if let Some(previous) = previous.filter(|previous| is_final(&previous.reason)) {
            return self.problems.set(Aspect::Restore, State::stored(previous));
        } else if previous.is_none() && inputs.cluster.backups.bootstrap.is_none() {
            // `backup.onCreate` does not apply to a running cluster or a replica cluster.
            return;
        } else {
            not_restored("the cluster has adopted volumes or copies another site")
        };
        if state.reason == Reason::Restored
            && inputs.cluster.backups.followed().is_some()
            && !inputs.restores_own_archive()
        {
            let message = format!("{}; the nodes are starting", state.message);
            return self.publish_restore(State::fails(Reason::Restoring, message));
        }
        self.publish_restore(state);
    }

    /// The failure replaces the other causes, because the nodes know only that they wait.
    pub(super) fn stall(&mut self, message: &str) {
        self.problems
            .set(Aspect::Change, State::holds(Reason::RestoreFailed, message));
        self.problems
            .set(Aspect::Stall, State::fails(Reason::RestoreFailed, message));
    }

    fn publish_restore(&mut self, diagnosis: impl Into<Diagnosis>) {
        let Diagnosis {
            state,
            missing_secret,
        } = diagnosis.into();
        let Inputs {
            observation, plan, ..
        } = self.inputs;
        let has_changed = self.report(Aspect::Restore, &state);
        let message = format!("{}: {}", state.reason, state.message);
        let event = match state.reason {
            Reason::Restored => EventReason::Restored,
            Reason::NoArchive => EventReason::NoArchive,
            // The nodes know nothing about the pod that they wait for.
            Reason::Restoring if self.problems.has(Aspect::Stall) => {
                let cause = Aspect::Stall.problem(state.reason, &state.message);
                return self.problems.list.push(cause);
            }
            Reason::Restoring | Reason::NotRestored => return,
            _ => {
                let has_options = plan.start.is_undecided();
                let advice = if has_options {
                    "; to start without it, see .status.options"
                } else {
                    ""
                };
                let stall = format!("{message}{advice}");
                self.stall(&stall);
                if missing_secret.is_some() && late_secrets::is_tolerated(observation, plan) {
                    late_secrets::wait(self.problems, Reason::RestoreFailed.into(), &stall);
                }
                EventReason::RestoreFailed
            }
        };
        if has_changed {
            self.emit(event, message);
        }
    }
}

/// The state after a successful restore. Its message names the location that was surveyed, because a
/// wrong one would otherwise go unnoticed.
fn success(inputs: Inputs<'_>, exit: &Exit) -> State {
    let previous = inputs.previous_condition(Aspect::Restore);
    let message = match (
        inputs
            .own_location()
            .filter(|_| inputs.restores_own_archive()),
        previous,
    ) {
        (Some(location), _) => format!("{}; backup.onCreate looks at {location}", exit.message),
        (None, Some(previous)) if previous.status == "True" => previous.message.clone(),
        (None, _) => exit.message.clone(),
    };
    State::holds(Reason::Restored, message)
}

fn failure(inputs: Inputs<'_>, exit: &Exit) -> Diagnosis {
    let backups = &inputs.cluster.backups;
    let is_requested = (backups.bootstrap.as_ref()).is_some_and(|bootstrap| {
        !inputs.restores_own_archive()
            || backup::latest_request(inputs.cluster, bootstrap).is_some()
    });
    match &backups.archive {
        Some(archive) if !is_requested => describe(
            &State::reported(&exit.reason, &exit.message),
            ARCHIVE_STORE,
            &archive.store,
        ),
        _ => bootstrap_failure(inputs, exit),
    }
}

/// Describes the failure of a pod that reads the source of `spec.bootstrap`.
pub(super) fn bootstrap_failure(inputs: Inputs<'_>, exit: &Exit) -> Diagnosis {
    let reported = State::reported(&exit.reason, &exit.message);
    let Some(bootstrap) = &inputs.cluster.backups.bootstrap else {
        return reported.into();
    };
    if let Some(restore) = &bootstrap.restore {
        let mut diagnosis = describe(&reported, "spec.bootstrap.restore.store", &restore.store);
        let state = &mut diagnosis.state;
        if state.reason == Reason::ArchiveAmbiguous {
            let fix =
                "delete the cluster, and create it again with spec.bootstrap.restore.clusterId";
            state.message = format!("{fix}; {}", state.message);
        }
        diagnosis
    } else if let Some(snapshot) = &bootstrap.etcd_snapshot {
        describe(
            &reported,
            "spec.bootstrap.etcdSnapshot.store",
            &snapshot.store,
        )
    } else if exit.is_out_of_memory {
        // A process that the kernel killed has had no chance to name the cause.
        let message = format!("raise spec.resources.limits.memory: {}", exit.message);
        State::fails(Reason::SourceExceedsMemory, message).into()
    } else {
        reported.into()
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
    let (observation, start) = (inputs.observation, &inputs.plan.start);
    if let Some(name) = restore::first_node(observation, start)
        && observation.pvc(name).is_some_and(|pvc| pvc.lost)
    {
        return format!("the volume of {name} is lost: delete its PVC to restore again");
    }
    let earlier_archiver = inputs
        .earlier_archiver()
        .filter(|_| inputs.pod(Task::Restore).is_none());
    earlier_archiver.or_else(|| inputs.why_not_running(Task::Restore)).unwrap_or_else(|| {
        let name = Task::Restore.pod_name(&inputs.cluster.name);
        let message = format!("pod {name} is restoring; its log shows the progress");
        match &start.verdict {
            StartVerdict::From(candidate @ Candidate::Archive(_)) if !start.is_chosen => {
                let (candidate, uid) = (candidate.clone(), inputs.cluster.uid.clone());
                let choice = StartChoice { candidate, uid };
                format!("{message}. It finishes once no other cluster is seen to write the archive; the annotation {ANNOTATION_START_FROM}={choice} skips that")
            }
            _ => message,
        }
    })
}
