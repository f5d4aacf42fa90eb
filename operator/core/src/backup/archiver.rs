//! Keeps the archiver running, and tells it where the nodes are and when a base backup is due.

use std::cmp::Reverse;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::backup::BackupStatus;
use standby_api::reasons::{BackupReason, Phase};

use super::failure::{self, ARCHIVE_STORE};
use super::{Inputs, Pass, State};
use crate::resources::backup::{self, Task};
use crate::spec::backup::Archive;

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
        let message = if self.cluster.sites.is_replica() {
            "a replica cluster takes no backups until it is promoted"
        } else if self.plan.phase == Phase::Hibernated {
            "the cluster is hibernated"
        } else {
            return None;
        };
        Some(State::fails(BackupReason::Suspended, message))
    }

    /// The state of `BackedUp` while the cluster is not ready for an archiver.
    pub(super) fn prerequisite(self) -> Option<State> {
        self.observation.view().is_none().then(|| {
            let message = format!("waiting for the cluster: {}", self.plan.why);
            State::fails(BackupReason::AwaitingFirstBackup, message)
        })
    }

    /// The failure that the archiver reports.
    pub(super) fn archiver_failure(self) -> Option<State> {
        let (reason, message) = self.report()?.failure.as_ref()?;
        let store = &self.cluster.backups.archive.as_ref()?.store;
        let reported = State::reported(reason, message);
        Some(failure::describe(&reported, ARCHIVE_STORE, store))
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
        if inputs.suspension().is_some() {
            status.base_due_since = None;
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

        let restored_from = self.status.restored_from.clone();
        let wanted = |cluster: &_| backup::archiver(cluster, archive, restored_from.as_deref());
        if inputs.pod(Task::Archive).is_some() || inputs.prerequisite().is_none() {
            self.keep_running(Task::Archive, wanted, inputs.report().is_some());
        }
    }
}
