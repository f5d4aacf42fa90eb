//! Handles notifications that bypass the replica: disk space changes, checkpoints, interrupted
//! snapshots and new addresses.

use standby_core::Index;

use super::{Driver, Told};
use crate::replication::{Fatal, LogJob, end_process};

impl<O: Send + 'static> Driver<O> {
    pub(super) fn told(&mut self, told: Told) {
        match told {
            Told::News => {
                self.parts.changed.send_modify(|count| *count += 1);
                let shared = &self.parts.shared;
                if shared.wants_room() {
                    // Release the retained log now, because another checkpoint may never come.
                    self.release(shared.checkpoint());
                }
            }
            Told::SnapshotBroken => {
                if self.parts.replica.is_restoring() {
                    end_process(&Fatal {
                        what: "a snapshot restore was interrupted",
                        error:
                            "the next start resumes from the previous state and requests another \
                             snapshot"
                                .into(),
                    });
                }
            }
            Told::Checkpoint(checkpoint) => self.release(checkpoint),
            // Ignore stale addresses from an operator that missed a leader election.
            Told::Addresses {
                epoch: Some(epoch), ..
            } if epoch < self.parts.replica.epoch() => {}
            Told::Addresses {
                peers, client_url, ..
            } => {
                let news = (peers, client_url);
                let changed = self.parts.addresses.send_if_modified(|old| {
                    let differs = *old != news;
                    if differs {
                        old.clone_from(&news);
                    }
                    differs
                });
                if changed {
                    let (peers, client_url) = news;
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
        let filled = self.filling.first().map(|_| Index(0));
        let peers = connected.map(|peer| peer.durable).chain(filled).min();
        self.log_job(LogJob::Release {
            checkpoint,
            peers: peers.unwrap_or(checkpoint),
            retain_bytes: self.parts.retain_bytes,
        });
    }
}
