//! Keeps the archiver running, and tells it where the nodes are and when a base backup is due.

use std::cmp::Reverse;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::backup::BackupStatus;
use standby_api::reasons::{BackupReason, Phase};
use standby_core::lineage::Origin;

use super::failure::{self, ARCHIVE_STORE};
use super::{Inputs, Pass, State};
use crate::resources::backup::{self, Task, TaskObjects};
use crate::rules::start;
use crate::spec::backup::Archive;
use crate::status::Aspect;

/// The archiver's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiverConfig {
    /// The name and IP address of each node that may feed it, the primary first.
    pub sources: Vec<(String, String)>,
    /// It takes a base backup unless it has started one since this time.
    pub base_due: Option<Timestamp>,
}

impl Inputs<'_> {
    /// The state of `BackedUp` while no backups are taken on purpose.
    pub(super) fn suspension(self) -> Option<State> {
        let message = if self.records_suspension() {
            let message =
                "the archive does not record yet that the cluster is demoted or hibernated";
            return Some(State::fails(BackupReason::Suspending, message));
        } else if self.cluster.sites.is_replica() {
            "a replica cluster takes no backups until it is promoted"
        } else if self.plan.phase == Phase::Hibernated {
            "the cluster is hibernated"
        } else {
            return None;
        };
        Some(State::fails(BackupReason::Suspended, message))
    }

    /// Whether the archiver must still store why it stops. Otherwise the next cluster of this name would
    /// take a demoted site for the home, and a hibernated cluster for a lost one.
    fn records_suspension(self) -> bool {
        let was_archiving = self.previous_condition(Aspect::Backups).is_some()
            && !self.had(Aspect::Backups, BackupReason::Suspended);
        let is_stored = || {
            let pod = self.pod(Task::Archive).filter(|pod| !pod.deleting);
            let wanted = self.archiver_pod();
            let hash = wanted.as_ref().and_then(TaskObjects::built_from);
            pod.is_some_and(|pod| pod.built_from.as_ref() == hash) && self.catalog().is_some()
        };
        let is_suspended = self.cluster.sites.closure().is_some() || self.is_hibernated_home();
        is_suspended && was_archiving && !is_stored()
    }

    fn is_hibernated_home(self) -> bool {
        self.plan.phase == Phase::Hibernated
            && !self.cluster.sites.is_replica()
            && self.prerequisite().is_none()
    }

    fn archiver_pod(self) -> Option<TaskObjects> {
        let restored_from = self
            .previous
            .and_then(|status| status.restored_from.as_deref());
        let archive = self.cluster.backups.archive.as_ref()?;
        Some(backup::archiver(
            self.cluster,
            archive,
            restored_from,
            &self.origin(),
        ))
    }

    /// What the archive must record about the cluster's data.
    fn origin(self) -> Origin {
        let record = self.plan.start.record.as_ref();
        let recorded = record.map_or_else(
            || start::stored_origin(self.observation),
            |record| record.origin.clone(),
        );
        Origin {
            is_hibernated: self.is_hibernated_home(),
            ..recorded
        }
    }

    /// The state of `BackedUp` while the cluster is not ready for an archiver.
    pub(super) fn prerequisite(self) -> Option<State> {
        (self.observation.view().is_none() || self.observation.is_new()).then(|| {
            let message = format!("waiting for the cluster: {}", self.plan.why);
            State::fails(BackupReason::AwaitingFirstBackup, message)
        })
    }

    /// The failure that the archiver reports.
    pub(super) fn archiver_failure(self) -> Option<State> {
        let (reason, message) = self.report()?.failure.as_ref()?;
        let store = &self.cluster.backups.archive.as_ref()?.store;
        let reported = State::reported(reason, message);
        Some(failure::describe(&reported, ARCHIVE_STORE, store).state)
    }

    pub(super) fn sources(self) -> Vec<(String, String)> {
        let observation = self.observation;
        let nodes = observation.nodes.iter();
        let mut sources: Vec<(String, String)> = nodes
            .filter_map(|(name, facts)| Some((name.clone(), facts.pod.as_ref()?.ip.clone()?)))
            .collect();
        // A base backup from a node with holes would lack old revisions.
        sources.sort_by_key(|(name, _)| {
            let is_primary = observation.is_primary(name);
            (Reverse(is_primary), observation.has_holes(name))
        });
        sources
    }
}

impl Pass<'_> {
    pub(super) fn supervise_archiver(
        &mut self,
        archive: &Archive,
        requested: Option<Timestamp>,
        status: &mut BackupStatus,
    ) {
        let inputs = self.inputs;
        let restored_from = self.status.restored_from.clone();
        let origin = inputs.origin();
        let wanted =
            |cluster: &_| backup::archiver(cluster, archive, restored_from.as_deref(), &origin);
        if inputs.suspension().is_some() {
            status.base_due_since = None;
            if inputs.records_suspension() {
                self.plan.config = Some(ArchiverConfig::default());
                return self.keep_running(Task::Archive, wanted, inputs.report().is_some());
            }
            return self.delete(Task::Archive, "backups are suspended");
        }
        let base_due = archive.base.last_due(inputs.moment.wall).max(requested);
        if let Some(catalog) = inputs.catalog() {
            let is_due = catalog.bases.is_empty() || base_due > Some(catalog.base_covers);
            let since = status.base_due_since.take();
            status.base_due_since = is_due.then(|| since.unwrap_or(Time(inputs.moment.wall)));
        }
        self.plan.config = Some(ArchiverConfig {
            sources: inputs.sources(),
            base_due,
        });

        if inputs.pod(Task::Archive).is_some() || inputs.prerequisite().is_none() {
            self.keep_running(Task::Archive, wanted, inputs.report().is_some());
        }
    }
}
