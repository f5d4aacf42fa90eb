//! Handles notifications: disk space changes, checkpoints, interrupted snapshots, format levels, new
//! addresses and feed settings.

use std::sync::atomic::Ordering;

use standby_core::Index;

use super::{Driver, send_if_changed};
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
                    let interrupted = &self.parts.shared.state.restore_interrupted;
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
            Notification::FeedStarted(outputs) => {
                self.feed_outputs = Some(outputs);
                self.pass_sources();
            }
            Notification::FeedChanged => self.parts.changed.send_modify(|count| *count += 1),
            // Ignore stale settings from an operator that missed a leader election. The epoch of a
            // node that is never promoted may be another site's.
            Notification::Addresses {
                epoch: Some(epoch), ..
            }
            | Notification::FeedSettings {
                epoch: Some(epoch), ..
            } if epoch < self.parts.replica.epoch() && !self.parts.replica.is_never_promoted() => {}
            Notification::FeedSettings { settings, .. } => self.set_feed_settings(settings),
            Notification::Addresses {
                peers, client_url, ..
            } => {
                let addresses_now = (peers, client_url);
                if send_if_changed(&self.parts.addresses, &addresses_now) {
                    let (peers, client_url) = addresses_now;
                    self.log_job(LogJob::StoreAddresses { peers, client_url });
                }
            }
        }
    }

    /// Asks the log thread to release what is no longer needed after a checkpoint.
    fn release(&mut self, checkpoint: Index) {
        let status = self.parts.replica.status(self.parts.clock.now());
        let connected = status.peers.iter().filter(|peer| peer.session.is_some());
        // A follower that is restoring a snapshot needs every entry after it.
        let resyncing = self.resyncing.first().map(|_| Index(0));
        let needed = connected.map(|peer| peer.durable).chain(resyncing);
        let needed = needed.chain(self.needed_by_absent(&status));
        let peers = needed.chain(self.needed_by_subscribers()).min();
        self.log_job(LogJob::Release {
            checkpoint,
            peers: peers.unwrap_or(checkpoint),
            retain_bytes: self.parts.retain_bytes,
        });
    }
}
