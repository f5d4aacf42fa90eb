//! Handles notifications: disk space changes, checkpoints, interrupted snapshots, format levels and
//! new addresses.

use std::sync::atomic::Ordering;

use standby_core::Index;

use super::Driver;
use crate::replication::{ApplyJob, LogJob, Notification};

impl<O: Send + 'static> Driver<O> {
    pub(super) fn notification(&mut self, notification: Notification) {
        match notification {
            Notification::ReportNow => {
                self.parts.changed.send_modify(|count| *count += 1);
                let shared = &self.parts.shared;
                if shared.needs_space() {
                    // Release the retained log now, because another checkpoint may never come.
                    self.release(shared.checkpoint());
                }
            }
            Notification::SnapshotInterrupted(session) => {
                if self
                    .restoring_from
                    .take_if(|from| *from == session)
                    .is_some()
                {
                    let interrupted = &self.parts.shared.restore_interrupted;
                    interrupted.store(true, Ordering::Relaxed);
                    self.apply_job(ApplyJob::SuspendRestore);
                }
            }
            Notification::RestoreSuspended => {
                self.parts.replica.suspend_snapshot(self.parts.clock.now());
            }
            Notification::PeerApplied(session, index) => {
                self.ordered.applied.insert(session, index);
            }
            Notification::RaiseLevel(level) => self.log_job(LogJob::RaiseLevel(level)),
            Notification::Checkpoint(checkpoint) => self.release(checkpoint),
            // Ignore stale addresses from an operator that missed a leader election.
            Notification::Addresses {
                epoch: Some(epoch), ..
            } if epoch < self.parts.replica.epoch() => {}
            Notification::Addresses {
                peers, client_url, ..
            } => {
                let addresses_now = (peers, client_url);
                let changed = self.parts.addresses.send_if_modified(|old| {
                    let differs = *old != addresses_now;
                    if differs {
                        old.clone_from(&addresses_now);
                    }
                    differs
                });
                if changed {
                    let (peers, client_url) = addresses_now;
                    self.log_job(LogJob::StoreAddresses { peers, client_url });
                }
            }
        }
    }

    /// Asks the log thread to release what is no longer needed after a checkpoint.
    fn release(&self, checkpoint: Index) {
        let status = self.parts.replica.status(self.parts.clock.now());
        let connected = status.peers.iter().filter(|peer| peer.session.is_some());
        // A follower that is restoring a snapshot needs every entry after it.
        let resyncing = self.resyncing.first().map(|_| Index(0));
        let peers = connected.map(|peer| peer.durable).chain(resyncing).min();
        self.log_job(LogJob::Release {
            checkpoint,
            peers: peers.unwrap_or(checkpoint),
            retain_bytes: self.parts.retain_bytes,
        });
    }
}
