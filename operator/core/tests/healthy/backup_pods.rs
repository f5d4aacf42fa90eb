//! What the pods that archive, verify and restore do while their store works.

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use standby_core::Index;
use standby_operator_core::model::{ArchiveReport, ArchivedBase, ArchivedRange, Catalog, Exit};
use standby_operator_core::resources::backup::Task;

use crate::simulation::Sim;

/// How long a pod takes from its creation to its first report, or to its result.
const START_TIME: SignedDuration = SignedDuration::from_secs(2);

#[derive(Default)]
pub struct BackupPods {
    /// The store has an archive of a deleted cluster with this name.
    pub has_earlier_archive: bool,
    /// The base backups within the retention, oldest first.
    bases: Vec<ArchivedBase>,
    /// The last uploaded entry, and the time of that upload.
    log: (Index, Timestamp),
}

impl BackupPods {
    pub fn run(&mut self, sim: &mut Sim) {
        let wall = sim.operator.moment().wall;
        let has_started = |task| {
            let pod = sim.backups.pods.get(&task);
            pod.is_some_and(|pod| pod.running && wall.duration_since(pod.created_at) >= START_TIME)
        };
        let [archives, verifies, surveys, restores] =
            [Task::Archive, Task::Verify, Task::Survey, Task::Restore].map(has_started);
        sim.backups.stored.clone_from(&sim.resource.status);
        // An operator that has just started has no session with the archiver yet.
        let is_connected = sim.operator.reconciler.spec().cluster().is_some();
        sim.backups.report = (archives && is_connected).then(|| self.archive(sim, wall));
        if verifies {
            self.bases.last_mut().expect("a base backup").verified = Some(wall);
            exit(sim, Task::Verify, &json!({"message": "it matches"}));
        }
        if surveys {
            let archives =
                Vec::from_iter(self.has_earlier_archive.then(|| json!({"id": "earlier"})));
            exit(
                sim,
                Task::Survey,
                &json!({"survey": {"archives": archives}}),
            );
        }
        if restores {
            sim.restore_volume("db-1");
            exit(sim, Task::Restore, &json!({"clusterId": "earlier"}));
        }
    }

    pub fn is_idle(&self, sim: &Sim) -> bool {
        let is_archived = sim.backups.report.is_some() && !self.is_base_ahead();
        let tasks: Vec<_> = sim.backups.pods.keys().copied().collect();
        sim.resource.spec.backup.is_none() || (is_archived && tasks == [Task::Archive])
    }

    fn is_base_ahead(&self) -> bool {
        self.bases.last().is_some_and(|base| base.time > self.log.1)
    }

    /// The log is uploaded once per interval, so each base backup is ahead of it at first.
    fn archive(&mut self, sim: &Sim, wall: Timestamp) -> ArchiveReport {
        let spec = sim.spec().backups.archive.as_ref().expect("spec.backup");
        let commit = Index(sim.acknowledged.len() as u64);
        let due = sim.archiver.as_ref().and_then(|config| config.base_due);
        let due = due.filter(|due| *due <= wall);
        if wall.duration_since(self.log.1) >= spec.interval {
            self.log = (commit, wall);
        }
        if self.bases.last().is_none_or(|base| Some(base.time) < due) {
            self.bases.push(ArchivedBase {
                name: wall.to_string(),
                mark: commit.0,
                time: wall,
                ..ArchivedBase::default()
            });
        }
        self.bases
            .retain(|base| wall.duration_since(base.time) < spec.retention);
        let newest = self.bases.last().expect("a base backup");
        let range = |from, until| ArchivedRange {
            history: 0,
            from,
            until,
        };
        let mut ranges = vec![range(self.bases[0].time, self.log.1)];
        ranges.extend(
            self.is_base_ahead()
                .then(|| range(newest.time, newest.time)),
        );
        let catalog = Catalog {
            archived: self.log.0.max(Index(newest.mark)),
            ranges,
            predecessors: Vec::new(),
            bases: self.bases.clone(),
            base_covers: newest.time,
            stored_bytes: 0,
        };
        ArchiveReport {
            at: sim.now(),
            catalog: Some(catalog),
            ..ArchiveReport::default()
        }
    }
}

fn exit(sim: &mut Sim, task: Task, result: &serde_json::Value) {
    let pod = sim.backups.pods.get_mut(&task).expect("the pod runs");
    pod.running = false;
    pod.exit = Some(Exit::parse(0, "Completed", &result.to_string()));
}
