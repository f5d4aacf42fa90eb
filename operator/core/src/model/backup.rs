//! What the operator knows about the pods that archive, verify and restore.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Deserialize;
use standby_api::StandbyClusterStatus;
use standby_api::reasons::BackupReason;
use standby_core::lineage::Survey;
use standby_core::{Index, Micros};

use super::mirror::MirrorReport;
use crate::resources::backup::Task;

/// The backup pods of a cluster, and what they report.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupFacts {
    /// The pods that exist.
    pub pods: BTreeMap<Task, TaskPod>,
    /// The archiver's last report, if its session is open.
    pub report: Option<ArchiveReport>,
    /// The same for the mirror.
    pub mirror: Option<MirrorReport>,
    /// The status in the API server. A pod is kept until its result is in there.
    pub stored: Option<StandbyClusterStatus>,
    /// Why the API server rejected a task's pod, until one is created.
    pub rejections: BTreeMap<Task, String>,
}

impl BackupFacts {
    /// Whether the pod of a restore runs, or may still be starting.
    pub(crate) fn is_restoring(&self, wall: Timestamp) -> bool {
        self.pods.get(&Task::Restore).is_some_and(|pod| {
            let age = wall.duration_since(pod.created_at).as_millis();
            let is_starting = pod.exit.is_none()
                && (pod.waiting_reason.is_empty() || pod.waiting_reason == "PodInitializing")
                && age < i128::from(crate::limits::POD_STUCK_MS);
            !pod.host_down && (pod.running || is_starting)
        })
    }
}

/// The state of a pod that archives, verifies or restores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct TaskPod {
    /// The pod's UID.
    pub uid: String,
    /// The pod's IP address.
    pub ip: Option<String>,
    /// The pod's `creationTimestamp`.
    pub created_at: Timestamp,
    /// The hash that it was created with.
    pub built_from: Option<String>,
    /// What it works on: a PVC's UID, or the time for which a verification was due.
    pub subject: Option<String>,
    /// The pod is being deleted.
    pub deleting: bool,
    /// The pod's phase is `Failed` or `Succeeded`, so it will never run again.
    pub finished: bool,
    /// The container runs.
    pub running: bool,
    /// When the running container started.
    pub started_at: Option<Timestamp>,
    /// The pod's host is not ready, or gone.
    pub host_down: bool,
    /// Kubernetes' reason why the container does not run. Empty if it runs or none is given.
    pub waiting_reason: String,
    /// How the container last exited. It may have been restarted since.
    pub exit: Option<Exit>,
}

/// The result of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exit {
    /// The exit code was zero.
    #[serde(skip)]
    pub succeeded: bool,
    /// The kernel killed the process for lack of memory, before it could give a reason.
    #[serde(skip)]
    pub is_out_of_memory: bool,
    /// When it exited, by its host's clock.
    #[serde(skip)]
    pub at: Option<Timestamp>,
    /// The cause of a failure, in `CamelCase`. Empty if the process gave none.
    pub reason: String,
    /// What was done, or why it failed.
    pub message: String,
    /// The ID of the cluster whose backup was restored.
    pub cluster_id: Option<String>,
    /// The index that a restore has reached. `None` if it has left a used volume alone.
    pub index: Option<u64>,
    /// The archives that a survey has found.
    pub survey: Option<Survey>,
    /// The fingerprint of the source that was surveyed or restored.
    pub source: Option<String>,
    /// The time of that source's last write, in milliseconds since 1970.
    pub last_write_ms: Option<u64>,
}

impl Exit {
    /// Whether a restore has left the volume empty, because another cluster still writes the archive.
    #[must_use]
    pub fn found_writer(&self) -> bool {
        self.succeeded && self.reason == BackupReason::ArchiveInUse.as_str()
    }

    /// Whether a restore has left data on the volume.
    #[must_use]
    pub fn has_restored(&self) -> bool {
        self.succeeded && !self.found_writer()
    }

    /// Reads a container's termination message: the result as JSON or, if the process did not get
    /// that far, the end of its log. `cause` is the container runtime's, such as `OOMKilled`.
    #[must_use]
    pub fn parse(code: i32, cause: &str, text: &str) -> Self {
        let mut lines = text.lines().filter(|line| !line.trim().is_empty());
        // A usage error is followed by hints.
        let usage_error = lines.clone().find(|line| line.starts_with("error: "));
        let line = usage_error.or(lines.next_back()).unwrap_or_default();
        let mut exit = serde_json::from_str(line).unwrap_or_else(|_| Self {
            message: line.to_owned(),
            ..Self::default()
        });
        exit.succeeded = code == 0;
        if exit.reason.is_empty() {
            exit.is_out_of_memory = cause == "OOMKilled";
            let message = format!("{cause}, exit code {code}: {}", exit.message);
            message
                .trim_end_matches([':', ' '])
                .clone_into(&mut exit.message);
        }
        exit
    }
}

/// One report from the archiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveReport {
    /// When the report arrived.
    pub at: Micros,
    /// The content of the store, once the archiver has listed it.
    pub catalog: Option<Catalog>,
    /// The bytes uploaded so far, if a base backup is running.
    pub running_base_bytes: Option<u64>,
    /// Why archiving fails: a reason in `CamelCase`, and a sentence.
    pub failure: Option<(String, String)>,
    /// Entries were not archived, and no later base backup is complete yet.
    pub gap: bool,
    /// What is lost or unreadable within the retention, even if a later base backup is intact.
    pub damage: Option<String>,
    /// The IDs of the other archives under the cluster's name that no restore connects with its own.
    pub unrelated: Vec<String>,
}

impl ArchiveReport {
    /// Whether this report should start a reconcile pass. Progress alone waits for the next poll.
    #[must_use]
    pub fn differs_significantly(&self, previous: &Self) -> bool {
        fn summary(report: &ArchiveReport) -> impl PartialEq {
            let catalog = report.catalog.as_ref();
            (
                catalog.map(|catalog| (&catalog.bases, catalog.base_covers, catalog.ranges.len())),
                report.running_base_bytes.is_some(),
                report.failure.as_ref().map(|(reason, _)| reason),
                report.gap,
                report.damage.is_some(),
                &report.unrelated,
            )
        }
        summary(self) != summary(previous)
    }
}

/// What an archive holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The last index that can be restored.
    pub archived: Index,
    /// The restorable periods, oldest first.
    pub ranges: Vec<ArchivedRange>,
    /// The periods of the archives that this one descends from, by cluster ID, newest first.
    pub predecessors: Vec<(String, ArchivedRange)>,
    /// The complete base backups, oldest first.
    pub bases: Vec<ArchivedBase>,
    /// The latest due time that a complete base backup satisfies.
    pub base_covers: Timestamp,
    /// The size of all objects.
    pub stored_bytes: u64,
}

/// A period without gaps in one history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedRange {
    /// Zero, or the epoch of the forced promotion that began the history.
    pub history: u64,
    /// The earliest restorable time.
    pub from: Timestamp,
    /// The latest restorable time.
    pub until: Timestamp,
}

/// A complete base backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedBase {
    /// Its name in the store.
    pub name: String,
    /// The history that it belongs to.
    pub history: u64,
    /// etcd's revision, or ZEO's last transaction ID.
    pub mark: u64,
    /// The time of the data that it holds.
    pub time: Timestamp,
    /// Its size in the store.
    pub bytes: u64,
    /// When it was last verified.
    pub verified: Option<Timestamp>,
}
