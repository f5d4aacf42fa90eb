//! Supervises the pods that archive, verify, survey, restore and mirror, and adds their state to the status.
//!
//! It runs after the planner and only reads the plan, so no problem with backups can delay a
//! failover. The planner's own part is to hold the nodes back during a restore.

mod archiver;
mod catalog;
mod cutover;
mod failure;
mod health;
mod identity;
mod lag;
mod limits;
mod mirror;
mod requests;
mod restore;
mod restore_option;
mod survey;
mod verify;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use standby_api::StandbyClusterStatus;
use standby_api::backup::BackupStatus;
use standby_api::reasons::{BackupReason, EventReason, Phase};
use standby_core::Micros;

pub use self::archiver::ArchiverConfig;
use self::lag::LagMeter;
use self::requests::Requests;
use crate::model::{BackupFacts, Event, MirrorConfig, Moment, Observation, StartVerdict, TaskPod};
use crate::plan::Plan;
use crate::resources::backup::{Task, TaskObjects};
use crate::spec::backup::Archive;
use crate::spec::validate::ValidatedCluster;
use crate::status::fields::truncate_text;
use crate::status::{self, Aspect, Problems};

/// Everything that a decision about backups may depend on.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub cluster: &'a ValidatedCluster,
    pub observation: &'a Observation,
    pub plan: &'a Plan,
    pub facts: &'a BackupFacts,
    /// The last computed status.
    pub previous: Option<&'a StandbyClusterStatus>,
    pub moment: Moment,
}

/// What to do about a cluster's backup pods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupPlan {
    /// The changes to pods.
    pub actions: Vec<TaskAction>,
    /// What to send to the archiver.
    pub config: Option<ArchiverConfig>,
    /// What to send to the mirror.
    pub mirror: Option<MirrorConfig>,
    /// The Events to emit. Each marks a change, so no later plan repeats it.
    pub events: Vec<Event>,
    /// Plan again after this long even if nothing changes.
    pub requeue_after: Option<Micros>,
}

/// A change to a pod that archives, verifies or restores.
#[derive(Clone, Debug, PartialEq)]
pub enum TaskAction {
    /// Create the pod, after its `ServiceAccount` and `NetworkPolicy`.
    Create(Task, Box<TaskObjects>),
    /// Delete the pod.
    Delete {
        /// The pod's task.
        task: Task,
        /// The UID of the pod to delete.
        uid: String,
        /// Do not wait for the kubelet to confirm termination.
        force: bool,
        /// The reason, for the log.
        why: &'static str,
    },
}

/// The state that is carried from one pass to the next. A new leader starts without it.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupSupervisor {
    lag: LagMeter,
    /// Since when the archiver has had a problem that often passes by itself.
    troubled_since: Option<Micros>,
    /// The damage that the archiver last reported.
    damage: Option<String>,
    /// Since when the mirror has been failing.
    mirror_troubled_since: Option<Micros>,
}

/// One pass: its inputs, and the plan and the status under construction.
struct Pass<'a> {
    inputs: Inputs<'a>,
    status: &'a mut StandbyClusterStatus,
    problems: &'a mut Problems,
    plan: BackupPlan,
}

type State = status::State<BackupReason>;

impl State {
    /// A failure as `standby-node` reports it. A newer image may know more reasons.
    fn reported(reason: &str, message: &str) -> Self {
        Self::fails(reason.parse().unwrap_or(BackupReason::Failed), message)
    }

    /// The state that an earlier pass has stored in `BackedUp` or `Restored`.
    fn stored(condition: &Condition) -> Self {
        Self {
            works: condition.status == "True",
            ..Self::reported(&condition.reason, &condition.message)
        }
    }
}

impl BackupSupervisor {
    /// Plans the backup pods, and completes `status` and `problems`.
    pub(crate) fn plan(
        &mut self,
        inputs: Inputs<'_>,
        status: &mut StandbyClusterStatus,
        problems: &mut Problems,
    ) -> BackupPlan {
        let mut pass = Pass {
            inputs,
            status,
            problems,
            plan: BackupPlan::default(),
        };
        pass.supervise_mirror(&mut self.mirror_troubled_since);
        pass.supervise_cutover();
        pass.supervise_surveys();
        pass.supervise_restore();
        let requests = Requests::pending(inputs);
        if let Some(archive) = &inputs.cluster.backups.archive {
            self.supervise_archive(&mut pass, archive, &requests);
        } else {
            *self = Self {
                mirror_troubled_since: self.mirror_troubled_since,
                ..Self::default()
            };
            pass.delete(Task::Archive, "spec.backup is not set");
            pass.delete(Task::Verify, "spec.backup is not set");
        }
        pass.report_requests(&requests);
        if inputs.plan.withheld.is_some() || inputs.plan.phase == Phase::Deleting {
            pass.plan.actions.clear();
        }
        pass.plan
    }

    fn supervise_archive(&mut self, pass: &mut Pass<'_>, archive: &Archive, requests: &Requests) {
        let inputs = pass.inputs;
        let mut backup = pass.catalog_status();
        backup.lag_ms = self.lag.measure(inputs, backup.archived_index);
        pass.supervise_archiver(archive, requests.base_due(), &mut backup);
        pass.supervise_verification(archive, requests.verification_due(), &mut backup);
        pass.report_health(archive, &backup, &mut self.troubled_since);
        pass.report_earlier_archive(archive);
        pass.offer_restore(archive, backup.archived_index);
        // A replacing base backup can be complete before `BackedUp` ever shows the damage.
        if let Some(report) = inputs
            .report()
            .filter(|report| report.damage != self.damage)
        {
            self.damage.clone_from(&report.damage);
            if let Some(damage) = &report.damage {
                pass.emit(EventReason::ArchiveDamaged, truncate_text(damage));
            }
        }
        pass.status.backup = Some(backup);
        if inputs.plan.phase != Phase::Hibernated || inputs.pod(Task::Archive).is_some() {
            pass.plan.requeue_after = Some(Micros::from_millis(limits::POLL_MS));
        }
    }
}

impl<'a> Inputs<'a> {
    fn pod(self, task: Task) -> Option<&'a TaskPod> {
        self.facts.pods.get(&task)
    }

    /// Whether the API server has a status from which the next operator sees that the cluster has started.
    fn is_start_stored(self) -> bool {
        let has_epoch = (self.facts.stored.as_ref()).is_some_and(|stored| stored.epoch.is_some());
        self.plan.start.verdict == StartVerdict::Started
            && (has_epoch || self.cluster.sites.is_replica())
    }

    fn previous_backup(self) -> Option<&'a BackupStatus> {
        self.previous?.backup.as_ref()
    }

    fn previous_condition(self, aspect: Aspect) -> Option<&'a Condition> {
        aspect.condition(self.previous?)
    }

    fn had(self, aspect: Aspect, reason: BackupReason) -> bool {
        self.previous
            .is_some_and(|status| aspect.had(reason, status))
    }

    /// Why a task's pod does not run, as far as Kubernetes says, in a sentence about that pod.
    fn why_not_running(self, task: Task) -> Option<String> {
        let name = task.pod_name(&self.cluster.name);
        let Some(pod) = self.pod(task) else {
            let rejection = self.facts.rejections.get(&task).cloned();
            return rejection.or_else(|| Some(format!("pod {name} does not exist yet")));
        };
        let state = match &pod.exit {
            _ if pod.host_down => "is on a host that is down".to_owned(),
            _ if pod.running => return None,
            Some(exit) => format!("has exited: {}", exit.message),
            None if pod.waiting_reason.is_empty() => "is starting".to_owned(),
            None => format!("does not run: {}", pod.waiting_reason),
        };
        Some(format!("pod {name} {state}"))
    }
}

impl Pass<'_> {
    fn create(&mut self, task: Task, objects: TaskObjects) {
        let action = TaskAction::Create(task, Box::new(objects));
        self.plan.actions.push(action);
    }

    /// Keeps a pod running that never finishes by itself. Such a pod is built from the last healthy
    /// spec.
    fn keep_running(
        &mut self,
        task: Task,
        build: impl Fn(&ValidatedCluster) -> TaskObjects,
        is_reporting: bool,
    ) {
        let wanted = build(self.inputs.cluster);
        match self.inputs.pod(task) {
            None => self.create(task, wanted),
            Some(pod) if pod.host_down && !is_reporting => self.delete(task, "its host is down"),
            Some(pod) => self.delete_if_obsolete(task, pod, &wanted),
        }
    }

    fn delete_if_obsolete(&mut self, task: Task, pod: &TaskPod, wanted: &TaskObjects) {
        if pod.finished {
            self.delete(task, "it has terminated");
        } else if pod.built_from.as_ref() != wanted.built_from() {
            self.delete(task, "the spec has changed");
        } else if self.inputs.may_lack_identity(task, pod, wanted) {
            self.delete(task, "it may have missed its workload identity");
        }
    }

    /// Deletes a task's pod, if it has one. A host that is down would never confirm that, and a
    /// process that outlives its pod does no harm: two archivers or mirrors write the same.
    fn delete(&mut self, task: Task, why: &'static str) {
        let pod = self.inputs.pod(task);
        if let Some(pod) = pod.filter(|pod| !pod.deleting || pod.host_down) {
            self.plan.actions.push(TaskAction::Delete {
                task,
                uid: pod.uid.clone(),
                force: pod.host_down,
                why,
            });
        }
    }

    fn emit(&mut self, reason: EventReason, message: impl Into<String>) {
        self.plan.events.push(Event::new(reason, message));
    }

    /// Sets the state of `aspect`, and returns whether its reason has changed.
    fn report(&mut self, aspect: Aspect, state: &State) -> bool {
        self.problems.set(aspect, state.clone());
        !self.inputs.had(aspect, state.reason)
    }
}
