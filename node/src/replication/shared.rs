//! State that the node's threads publish to each other without messages. It is divided by the thread
//! that writes it, and any thread may read all of it.

mod parts;
mod signals;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use standby_core::{Index, Micros};
use standby_interface::InterfaceShared;
use tokio::sync::watch;

use self::parts::{
    ClientsShared, ControlShared, DiskShared, DriverShared, LogShared, PeersShared, ProcessShared,
    Setup, StateShared,
};
pub use self::signals::{LogBacklog, LogSpace, Rebuildable, Stopwatch};
use super::memory::MemoryUse;
use super::{FeedShared, ScrubShared};
use crate::metrics::meters::Meters;
use crate::pressure::Pressure;

/// State shared between the node's threads.
#[derive(Debug, Default)]
pub struct Shared {
    /// Written before any thread starts.
    pub setup: Setup,
    driver: DriverShared,
    /// Written by the log thread.
    pub log: LogShared,
    /// Written by the apply thread.
    pub state: StateShared,
    /// Written by the disk watch.
    pub disk: DiskShared,
    /// Written by the tasks that handle clients' requests.
    pub clients: ClientsShared,
    /// Written by the etcd or ZEO interface.
    pub interface: InterfaceShared,
    /// The memory limit, and its use as the interface reports it.
    pub memory: MemoryUse,
    /// Written by the operator's sessions.
    pub control: ControlShared,
    /// Written by the connections to other nodes.
    pub peers: PeersShared,
    /// Written by the task that starts and stops the node.
    pub process: ProcessShared,
    /// The log thread writes what the log could rebuild, and the driver what a peer could.
    pub rebuildable: Arc<Rebuildable>,
    /// What the kernel counts about the CPU and the peer connections. Its sampler and the connections'
    /// probes write it.
    pub pressure: Pressure,
    /// Prometheus counters and histograms, to which every thread adds.
    pub meters: Meters,
    /// The feed's state, written by the driver, the feed's connections and the operator's sessions.
    pub feed: FeedShared,
    /// The scrub's state, written by the scrub, the apply thread and the operator's sessions.
    pub scrub: Arc<ScrubShared>,
}

impl Shared {
    /// The initial values for a node whose state is applied up to `applied`.
    #[must_use]
    pub fn new(applied: Index) -> Self {
        Self {
            driver: DriverShared {
                commit: applied.0.into(),
                ..DriverShared::default()
            },
            state: StateShared {
                applied: watch::Sender::new(applied),
                ..StateShared::default()
            },
            ..Self::default()
        }
    }

    /// The highest format level at which this node may append.
    #[must_use]
    pub fn level(&self) -> u32 {
        *self.log.level.borrow()
    }

    /// Publishes a format level once it is durable.
    pub fn set_level(&self, level: u32) {
        self.log.level.send_replace(level);
    }

    /// Resolves once at least `level` is durable.
    pub async fn level_stored(&self, level: u32) {
        // The sender lives as long as `self`.
        let _ = self
            .log
            .level
            .subscribe()
            .wait_for(|now| *now >= level)
            .await;
    }

    /// Whether disk space is short, so that the log should retain nothing for returning nodes.
    #[must_use]
    pub fn needs_space(&self) -> bool {
        self.disk.is_full.load(Ordering::Relaxed) || self.log.space.is_wanted()
    }

    /// Publishes the read lease. Call it after publishing the commit index that the lease relies
    /// on. Once the lease is withdrawn, no new read uses it.
    pub fn set_lease(&self, until: Micros) {
        self.driver.lease_until.store(until.0, Ordering::SeqCst);
    }

    /// Shortens the read lease to `until`. Never extends it, because the matching commit index may
    /// not be published yet.
    pub fn shorten_lease(&self, until: Micros) {
        self.driver.lease_until.fetch_min(until.0, Ordering::SeqCst);
    }

    /// Publishes the commit index, before anything up to it is applied or acknowledged.
    pub fn set_commit(&self, commit: Index) {
        self.driver.commit.store(commit.0, Ordering::SeqCst);
        self.driver.commit_raised.notify_waiters();
    }

    /// Resolves once the commit index is above `index`.
    pub async fn committed_beyond(&self, index: Index) {
        loop {
            let raised = self.driver.commit_raised.notified();
            if self.commit() > index {
                return;
            }
            raised.await;
        }
    }

    /// Whether the node has a state and answers reads of it.
    #[must_use]
    pub fn is_readable(&self) -> bool {
        self.process.serves_clients.load(Ordering::Relaxed) && self.applied() > Index(0)
    }

    /// Publishes the applied index.
    pub fn set_applied(&self, applied: Index) {
        self.state.applied.send_replace(applied);
    }

    /// The applied index.
    #[must_use]
    pub fn applied(&self) -> Index {
        *self.state.applied.borrow()
    }

    /// A receiver for the applied index and its changes.
    #[must_use]
    pub fn watch_applied(&self) -> watch::Receiver<Index> {
        self.state.applied.subscribe()
    }

    /// Publishes the index up to which the state is durable.
    pub fn set_checkpoint(&self, checkpoint: Index) {
        self.state.checkpoint.store(checkpoint.0, Ordering::SeqCst);
    }

    /// The index of this run's last checkpoint; zero before the first.
    #[must_use]
    pub fn checkpoint(&self) -> Index {
        Index(self.state.checkpoint.load(Ordering::SeqCst))
    }

    /// Records that a command from the leading operator arrived.
    pub fn record_operator_contact(&self, now: Micros) {
        self.control
            .last_operator_contact
            .store(now.0, Ordering::Relaxed);
    }

    /// When the leading operator's last command arrived; zero before the first.
    #[must_use]
    pub fn last_operator_contact(&self) -> Micros {
        Micros(self.control.last_operator_contact.load(Ordering::Relaxed))
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> Index {
        Index(self.driver.commit.load(Ordering::SeqCst))
    }

    /// The index that a linearizable read starting at `now` must have applied, if the lease holds.
    ///
    /// Everything acknowledged before `now` is covered: the commit index is published before
    /// anything is acknowledged, and read here after `now` was taken.
    #[must_use]
    pub fn leased_read(&self, now: Micros) -> Option<Index> {
        (now.0 < self.driver.lease_until.load(Ordering::SeqCst)).then(|| self.commit())
    }
}

#[cfg(test)]
mod tests;
