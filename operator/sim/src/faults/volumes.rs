//! Faults of stored data: lost, rolled-back and corrupted volumes, and restores of the API server.

use standby_core::{NodeId, View};

use crate::disk::Durable;
use crate::report::FaultKind;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::{ProcRef, World};

/// Minimum time between volume faults, because an operator may act on an observation this old.
const VOLUME_FAULT_INTERVAL: Time = 2 * SECOND;

impl<W: Workload> World<W> {
    /// Whether the volume can be lost now. At least one volume of the complete set must stay
    /// intact.
    pub(super) fn may_lose(&self, at: usize) -> bool {
        if self.now < self.faults.last_volume_fault + VOLUME_FAULT_INTERVAL {
            return false;
        }
        // After a restore the newest view may be unknown to all, so the recorded view needs an
        // intact copy too.
        let recorded = self.api.recorded();
        let mut views = [self.api.newest(), recorded.as_ref()].into_iter();
        views.all(|view| {
            let view = self.effective_view(view);
            view.is_some_and(|view| self.may_lose_in(view, at))
        })
    }

    fn may_lose_in(&self, view: &View, at: usize) -> bool {
        if !view.complete.contains(&self.volumes[at].node) {
            return true;
        }
        // `Available` durability makes no guarantee if the only complete volume is lost.
        !self.profile.available && self.intact_copies(view) >= 2
    }

    /// The latest of `recorded` and the views that nodes have adopted. After a restore, nodes can
    /// be ahead of the API server.
    fn effective_view<'a>(&'a self, recorded: Option<&'a View>) -> Option<&'a View> {
        let adopted = self.volumes.iter().filter(|volume| !volume.gone);
        let adopted = adopted.filter_map(|volume| volume.durable.view.as_ref());
        let known = recorded.into_iter().chain(adopted);
        known.max_by_key(|view| view.epoch)
    }

    /// Number of nodes in the view's complete set whose volume is intact.
    fn intact_copies(&self, view: &View) -> usize {
        let is_intact = |node: &&NodeId| {
            let mut volumes = self.volumes.iter();
            volumes.any(|volume| volume.node == **node && volume.is_intact())
        };
        view.complete.iter().filter(is_intact).count()
    }

    /// Whether the effective view would still have an intact copy if `recorded` were restored.
    fn has_intact_copy(&self, recorded: Option<&View>) -> bool {
        let view = self.effective_view(recorded);
        view.is_none_or(|view| self.intact_copies(view) >= 1)
    }

    /// Replaces a node's disk with an empty one.
    pub(super) fn lose_volume(&mut self, proc: ProcRef, at: usize, name: &str) {
        self.note(|| format!("the volume of {name} is lost"));
        self.report.volumes_lost += 1;
        self.terminate_process(proc, "volume lost");
        self.replace_volume(at);
    }

    /// Backs up all volumes, or rolls back or corrupts one.
    pub(super) fn inject_volume_fault(&mut self) {
        match self.rng.below(10) {
            0..3 => {
                for volume in &mut self.volumes {
                    if volume.is_intact() {
                        volume.backup = Some(Box::new(volume.durable.clone()));
                    }
                }
            }
            3..7 => self.roll_back_standby(),
            _ => self.corrupt_log(),
        }
    }

    /// Rolls back a synchronous standby's volume while its primary, which remembers what the
    /// standby acknowledged, keeps running (V11).
    fn roll_back_standby(&mut self) {
        let (Some(standby), Some(primary_proc)) = (self.standby(), self.primary()) else {
            return;
        };
        let (Some(process), Some(primary)) = (self.proc(standby), self.proc(primary_proc)) else {
            return;
        };
        let at = process.volume;
        let volume = &self.volumes[at];
        let behind = volume
            .backup
            .as_ref()
            .is_some_and(|backup| backup.log.last().index < primary.replica.commit());
        let primary_serves = primary.replica.serves() && primary.paused_until <= self.now;
        // A primary that is being deleted would soon exit, and so lose its record of what the
        // standby acknowledged.
        let pod = self.api.objects.pods.get(&primary.node.name);
        let primary_stays =
            pod.is_some_and(|pod| pod.uid == primary.pod_uid && pod.deleting.is_none());
        if !(behind && primary_serves && primary_stays && volume.is_intact() && self.may_lose(at)) {
            return;
        }
        self.record_fault(FaultKind::VolumeRollback);
        self.faults.last_volume_fault = self.now;
        self.faults.suspended_until = self.now + 8 * SECOND;
        self.clear_faults();
        self.terminate_process(standby, "volume rolled back");
        let volume = &mut self.volumes[at];
        if let Some(backup) = volume.backup.take() {
            volume.durable = *backup;
            volume.lost_entries = true;
        }
        self.start_soon(at);
    }

    /// Kills a process, rolls its volume back to `copy` and restarts it.
    pub(crate) fn roll_back_and_restart(&mut self, primary_proc: ProcRef, copy: Durable<W::Image>) {
        let Some(at) = self.proc(primary_proc).map(|process| process.volume) else {
            return;
        };
        self.record_fault(FaultKind::PrimaryVolumeRollback);
        self.faults.last_volume_fault = self.now;
        self.terminate_process(primary_proc, "volume rolled back");
        let volume = &mut self.volumes[at];
        volume.durable = copy;
        volume.lost_entries = true;
        self.start_soon(at);
    }

    /// Corrupts a node's log, which the node discovers at its next start.
    fn corrupt_log(&mut self) {
        let Some(proc) = self.victim() else { return };
        let Some(at) = self.proc(proc).map(|process| process.volume) else {
            return;
        };
        if !self.may_lose(at) || !self.volumes[at].is_intact() {
            return;
        }
        let kind = if self.rng.permille(500) {
            FaultKind::BitFlip
        } else {
            FaultKind::MisdirectedWrite
        };
        self.record_fault(kind);
        self.faults.last_volume_fault = self.now;
        self.terminate_process(proc, "log corrupted");
        let volume = &mut self.volumes[at];
        let len = volume.durable.log.entries.len();
        if len == 0 {
            return;
        }
        let keep = self.rng.index(len);
        volume.durable.log.entries.truncate(keep);
        let last = volume.durable.log.last();
        if volume.durable.applied.index > last.index {
            // The applied state is committed, so the log continues after it.
            volume.durable.log.base = volume.durable.applied;
            volume.durable.log.entries.clear();
        }
        volume.lost_entries = true;
        volume.damage = Some(format!("{kind} in entry {}", keep + 1));
    }

    /// Marks rolled-back volumes as intact once they hold the last acknowledged entry again.
    pub fn clear_repaired_volumes(&mut self) {
        let Some(position) = self.history.acknowledged else {
            return;
        };
        for volume in &mut self.volumes {
            let log = &volume.durable.log;
            let all = log.epoch_at(position.index) == Some(position.epoch);
            if volume.lost_entries && volume.damage.is_none() && all {
                volume.lost_entries = false;
            }
        }
    }

    /// Backs up the API server's store, restores it, or deletes the view object (V10). A restore
    /// needs all nodes to be reachable, since only they know which view they have adopted.
    pub(super) fn back_up_or_restore_api(&mut self) {
        let copy = self.api.backup.is_none() || self.rng.permille(400);
        if copy {
            self.api.backup = Some(self.api.objects.clone());
            return;
        }
        let complete_running = self.api.newest().is_some_and(|view| {
            view.complete.iter().all(|node| {
                let mut running = self.running();
                running.any(|(_, process)| process.node == *node)
            })
        });
        if !complete_running
            || self.candidates().count() < self.wanted()
            || self.api.objects.view.is_none()
        {
            return;
        }
        let Some(backup) = self.api.backup.take() else {
            return;
        };
        // If the nodes have not adopted the view being undone, the restored one must still have an
        // intact copy.
        let undone = backup.view.as_ref().map(|object| &object.spec);
        let undone = undone.and_then(|spec| View::try_from(spec).ok());
        if !self.has_intact_copy(undone.as_ref()) {
            return;
        }
        let lost = backup.view.is_none() || self.rng.permille(200);
        let reset_version = self.rng.permille(500);
        self.record_fault(if lost {
            FaultKind::ViewDeleted
        } else {
            FaultKind::ApiRestored
        });
        self.faults.suspended_until = self.now + 15 * SECOND;
        self.clear_faults();
        self.api.restore(&backup, lost, reset_version);
        self.objects_changed();
    }
}
