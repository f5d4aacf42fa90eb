//! Runs the pods that survey for a new cluster. They stay until it has started, because each pass decides
//! from their results.

use standby_api::reasons::BackupReason as Reason;

use super::failure::{ARCHIVE_STORE, Diagnosis, describe};
use super::{Inputs, Pass, State, restore};
use crate::model::StartVerdict;
use crate::resources::backup::{self, Task, TaskObjects};
use crate::rules::start::{survey_result, survey_subject};

impl Inputs<'_> {
    fn survey_pod(self, task: Task) -> Option<TaskObjects> {
        let backups = &self.cluster.backups;
        if task == Task::SourceSurvey {
            return backup::source_survey(self.cluster, backups.bootstrap.as_ref()?);
        }
        let retained = survey_subject(self.observation);
        Some(backup::survey(
            self.cluster,
            backups.archive.as_ref()?,
            retained.as_ref(),
        ))
    }

    /// The archiver of a deleted cluster with this name, if it still runs. Everything that reads the store
    /// must wait, because it uploads its last writes while it terminates.
    pub(super) fn earlier_archiver(self) -> Option<String> {
        self.pod(Task::Archive).filter(|pod| !pod.finished)?;
        let name = Task::Archive.pod_name(&self.cluster.name);
        Some(format!(
            "waiting for pod {name} of the deleted cluster to upload its last writes"
        ))
    }

    /// The state of `Restored` while the decision waits for a survey.
    pub(super) fn survey_state(self) -> Diagnosis {
        let start = &self.plan.start;
        let exit = |task: &Task| survey_result(self.observation, *task).flatten();
        let is_open = |task: &&Task| {
            exit(task).is_none_or(|exit| exit.survey.is_none() && exit.source.is_none())
        };
        let Some(task) = start.surveys.iter().find(is_open) else {
            return State::fails(Reason::Restoring, &start.why).into();
        };
        let archive = self.cluster.backups.archive.as_ref();
        match (
            exit(task).filter(|_| start.verdict == StartVerdict::Unreadable),
            task,
            archive,
        ) {
            (Some(exit), Task::Survey, Some(archive)) => describe(
                &State::reported(&exit.reason, &exit.message),
                ARCHIVE_STORE,
                &archive.store,
            ),
            (Some(exit), ..) => restore::bootstrap_failure(self, exit),
            (None, ..) => {
                let cause = self
                    .earlier_archiver()
                    .or_else(|| self.why_not_running(*task));
                State::fails(
                    Reason::Restoring,
                    cause.unwrap_or_else(|| start.why.clone()),
                )
                .into()
            }
        }
    }
}

impl Pass<'_> {
    pub(super) fn supervise_surveys(&mut self) {
        let inputs = self.inputs;
        for task in [Task::Survey, Task::SourceSurvey] {
            if inputs.is_start_stored() {
                self.delete(task, "the cluster has started");
            } else if inputs.cluster.hibernated {
                self.delete(task, "spec.hibernated is true");
            } else if inputs.plan.start.surveys.contains(&task)
                && let Some(wanted) = inputs.survey_pod(task)
            {
                self.run_survey(task, wanted);
            }
        }
    }

    fn run_survey(&mut self, task: Task, wanted: TaskObjects) {
        let inputs = self.inputs;
        let Some(pod) = inputs.pod(task) else {
            if inputs.earlier_archiver().is_none() {
                self.create(task, wanted);
            }
            return;
        };
        match survey_result(inputs.observation, task) {
            None => self.delete(task, "its result is out of date"),
            Some(Some(exit)) if exit.succeeded => {}
            Some(_) if pod.host_down => self.delete(task, "its host is down"),
            Some(_) => self.delete_if_obsolete(task, pod, &wanted),
        }
    }
}
