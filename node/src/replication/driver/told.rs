//! News that are not for the core: room on the disk, a snapshot that broke off, addresses. Never steps the core.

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
                    // What the log keeps for nodes that come back is room now, and no checkpoint may follow.
                    self.release(shared.checkpoint());
                }
            }
            Told::SnapshotBroken => {
                if self.parts.replica.is_restoring() {
                    end_process(&Fatal {
                        what: "a snapshot that was being taken in broke off",
                        error: "the next start goes on with the state that was there before, and asks for \
                                another snapshot"
                            .into(),
                    });
                }
            }
            Told::Checkpoint(checkpoint) => self.release(checkpoint),
            // An operator that slept through an election says where everybody was then.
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

    /// Has the log give up what is not worth keeping, now that the state is durable up to `checkpoint`.
    fn release(&self, checkpoint: Index) {
        let status = self.parts.replica.status(self.parts.clock.now());
        let connected = status.peers.iter().filter(|peer| peer.session.is_some());
        // Whoever takes in a snapshot needs all that comes after it.
        let filled = self.filling.first().map(|_| Index(0));
        let peers = connected.map(|peer| peer.durable).chain(filled).min();
        self.log_job(LogJob::Release {
            checkpoint,
            peers: peers.unwrap_or(checkpoint),
            retain_bytes: self.parts.retain_bytes,
        });
    }
}
