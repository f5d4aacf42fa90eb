//! A node's storage path: writing and syncing the log, applying entries, and checkpoints.

use standby_core::Index;
use standby_core::replica::Input;
use standby_interface::StateMachine;

use super::{Event, NodeEvent, ProcRef, World};
use crate::disk::{DiskJob, Health};
use crate::invariants::{self, Invariant};
use crate::report::FaultKind;
use crate::workload::Workload;

impl<W: Workload> World<W> {
    pub(super) fn truncate(&mut self, proc: ProcRef, index: Index) {
        invariants::committed_is_never_truncated::check(self, proc, index);
        if let Some(process) = self.proc_mut(proc) {
            process.log.truncate_after(index);
        }
        self.submit_disk_job(proc, DiskJob::Truncate(index));
    }

    pub(super) fn submit_disk_job(&mut self, proc: ProcRef, job: DiskJob<W::Image>) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let at = process.volume;
        let peers = matches!(job, DiskJob::StoreView(_)).then(|| process.peers.clone());
        let volume = &mut self.volumes[at];
        if let Some(peers) = peers {
            volume.durable.peers = peers;
        }
        volume.waiting.push_back(job);
        self.start_sync(proc);
    }

    /// Starts syncing the waiting jobs, unless a sync is in progress or the disk hangs.
    pub fn start_sync(&mut self, proc: ProcRef) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let at = process.volume;
        let volume = &mut self.volumes[at];
        if !volume.in_flight.is_empty() || volume.waiting.is_empty() {
            return;
        }
        // On a full disk an append blocks, along with the jobs behind it.
        let blocked = volume.full && matches!(volume.waiting.front(), Some(DiskJob::Append(_)));
        if blocked {
            return;
        }
        let slow = match volume.health {
            Health::Good => 0,
            Health::Slow(most) => self.rng.below(most),
            Health::Hung => return,
        };
        volume.in_flight.extend(volume.waiting.drain(..));
        let took = self.rng.between(150, self.profile.sync) + slow;
        self.schedule(took, Event::Node(proc, NodeEvent::DiskDone));
    }

    pub(super) fn finish_sync(&mut self, proc: ProcRef) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let at = process.volume;
        let volume = &mut self.volumes[at];
        if volume.health == Health::Hung {
            // Requeue the jobs. They restart when the disk heals.
            let jobs = std::mem::take(&mut volume.in_flight);
            for job in jobs.into_iter().rev() {
                volume.waiting.push_front(job);
            }
            return;
        }
        if std::mem::take(&mut volume.fail_next_sync) {
            // After a failed fsync the file's content is unknown, so the process exits.
            self.report.fault(FaultKind::FailedSync);
            self.terminate_process(proc, "fsync failed");
            return;
        }
        if std::mem::take(&mut volume.crash_on_write) {
            self.record_fault(FaultKind::CrashDuringWrite);
            self.terminate_process(proc, "crashed during a write");
            return;
        }
        let jobs = std::mem::take(&mut volume.in_flight);
        let mut inputs = Vec::new();
        for job in jobs {
            match &job {
                DiskJob::StoreView(view) => inputs.push(Input::ViewStored(view.epoch)),
                DiskJob::Append(entries) => {
                    inputs.extend(entries.last().map(|e| Input::Durable(e.position)));
                }
                DiskJob::Install { position, .. } => {
                    inputs.push(Input::SnapshotInstalled(*position));
                }
                DiskJob::Checkpoint { release, .. } => {
                    inputs.extend(release.map(Input::Released));
                }
                DiskJob::Truncate(_) | DiskJob::MarkCommittedOnly => {}
            }
            self.volumes[at].durable.perform(job);
        }
        for input in inputs {
            match &input {
                Input::Released(index) => {
                    let index = *index;
                    if let Some(process) = self.proc_mut(proc) {
                        process.log.release_through(index);
                        process.checkpointing = false;
                    }
                }
                Input::ViewStored(_) => invariants::adopted_epoch_is_kept::stored(self, at),
                _ => {}
            }
            self.step(proc, input);
        }
        self.start_sync(proc);
    }

    /// Applies the committed entries and replies to their clients.
    pub(super) fn apply(&mut self, proc: ProcRef) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let entries = process.to_apply();
        if entries.is_empty() {
            return;
        }
        let mut outcomes = Vec::new();
        while outcomes.len() < entries.len() {
            match process.state.apply(&entries[outcomes.len()..]) {
                Ok(applied) => outcomes.extend(applied),
                Err(error) => {
                    let text = format!("{}: {error}", process.node);
                    self.violated(Invariant::EntriesApply, text);
                }
            }
        }
        if self.holds_lost_writes(proc) {
            return self.send_snapshots(proc);
        }
        for (entry, outcome) in entries.iter().zip(outcomes) {
            invariants::single_history::check(self, proc, entry, &outcome);
            let index = entry.position.index;
            let write = self.proc_mut(proc).and_then(|p| p.pending.remove(&index));
            if let Some(write) = write {
                invariants::acknowledged_is_durable::check(self, proc, entry.position);
                W::on_written(self, proc, write, Ok(outcome));
            } else if let Some(process) = self.proc_mut(proc)
                && let Some(write) = process.forwarded.committed.remove(&index)
            {
                invariants::acknowledged_is_durable::forwarded(self, proc, entry.position);
                self.report.forwarded += 1;
                W::on_written(self, proc, write, Ok(outcome));
            }
        }
        W::on_applied(self, proc);
        self.send_snapshots(proc);
    }

    pub(super) fn checkpoint(&mut self, proc: ProcRef) {
        let keep = self.profile.retained_entries;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let position = process.applied();
        let nothing_to_release = position.index <= process.log.base.index;
        if process.checkpointing
            || nothing_to_release
            || process.replica.is_restoring()
            || position.index > process.replica.log().durable()
        {
            return;
        }
        let now = process.clock.at(self.now);
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let status = process.replica.status(now);
        let connected = status.peers.iter().filter(|peer| peer.session.is_some());
        let subscribers = process
            .subscribers
            .values()
            .filter_map(|subscriber| subscriber.needs_after);
        let peers = connected.map(|peer| peer.durable).chain(subscribers).min();
        let through = peers.unwrap_or(position.index).min(position.index);
        // Retain the entries that connected peers still need, up to a limit.
        let floor = Index(position.index.0.saturating_sub(4 * keep));
        let release = Index(through.0.saturating_sub(keep)).max(floor);
        let release = (release > process.log.base.index).then_some(release);
        process.checkpointing = release.is_some();
        let image = W::checkpoint(process);
        self.submit_disk_job(
            proc,
            DiskJob::Checkpoint {
                position,
                image,
                release,
            },
        );
    }

    /// Discards a volume that lost acknowledged entries. The node restarts empty with a new
    /// identity (V11).
    pub(super) fn discard(&mut self, proc: ProcRef) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let at = process.volume;
        // After an approved data loss, a node that holds the lost entries discards its volume too.
        let loss_approved = !self.api.losses.is_empty();
        if !self.volumes[at].lost_entries && !loss_approved {
            let text = format!("{} discards an intact volume", process.node);
            self.violated(Invariant::IntactVolumeIsKept, text);
        }
        self.report.discards += 1;
        self.replace_volume(at);
        self.terminate_process(proc, "volume discarded");
    }
}
