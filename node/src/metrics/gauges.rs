//! Gauges of the node's role, progress and volume.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use standby_interface::{Role, RoleInfo};
use tokio::sync::watch;

use super::feed::FeedMetrics;
use crate::replication::Shared;

/// The node's own metrics. They are sampled at scrape time, so they are current on every port that
/// serves them.
#[derive(Clone, Debug)]
pub(super) struct NodeMetrics {
    shared: Arc<Shared>,
    role: watch::Receiver<RoleInfo>,
    epoch: IntGauge,
    primary: IntGauge,
    commit: IntGauge,
    applied: IntGauge,
    waiting: IntGauge,
    disk_free: IntGauge,
    disk_full: IntGauge,
    inodes: IntGauge,
    free_inodes: IntGauge,
    inodes_low: IntGauge,
    feed: FeedMetrics,
}

impl NodeMetrics {
    /// Creates gauges that read from `shared` and `role`.
    pub(super) fn new(
        shared: Arc<Shared>,
        role: watch::Receiver<RoleInfo>,
    ) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| IntGauge::new(name, help);
        Ok(Self {
            feed: FeedMetrics::new(Arc::clone(&shared))?,
            shared,
            role,
            epoch: gauge("standby_node_epoch", "Epoch of the adopted view.")?,
            primary: gauge(
                "standby_node_primary",
                "1 while this node serves as primary.",
            )?,
            commit: gauge(
                "standby_node_commit_index",
                "Index up to which the log is committed.",
            )?,
            applied: gauge(
                "standby_node_applied_index",
                "Index up to which the log is applied.",
            )?,
            waiting: gauge(
                "standby_node_waiting_requests",
                "Client requests waiting for replication.",
            )?,
            disk_free: gauge("standby_node_disk_free_bytes", "Free bytes on the volume.")?,
            inodes: gauge(
                "standby_node_disk_inodes",
                "Inodes of the volume; 0 if it has no limit.",
            )?,
            free_inodes: gauge(
                "standby_node_disk_free_inodes",
                "Free inodes on the volume.",
            )?,
            inodes_low: gauge(
                "standby_node_inodes_low",
                "1 while the inodes are down to their reserve, so that ZEO refuses blobs.",
            )?,
            disk_full: gauge(
                "standby_node_disk_full",
                "1 while writes are refused because the disk is full or the quota is reached.",
            )?,
        })
    }

    fn gauges(&self) -> [&IntGauge; 10] {
        [
            &self.epoch,
            &self.primary,
            &self.commit,
            &self.applied,
            &self.waiting,
            &self.disk_free,
            &self.disk_full,
            &self.inodes,
            &self.free_inodes,
            &self.inodes_low,
        ]
    }

    fn read(&self) {
        let to_i64 = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let (epoch, role) = {
            let info = self.role.borrow();
            (info.epoch.0, info.role)
        };
        let shared = &self.shared;
        self.epoch.set(to_i64(epoch));
        self.primary.set(i64::from(role == Role::Primary));
        self.commit.set(to_i64(shared.commit().0));
        self.applied.set(to_i64(shared.applied().0));
        self.waiting
            .set(to_i64(shared.clients.waiting_requests() as u64));
        self.disk_free
            .set(to_i64(shared.disk.free_bytes.load(Ordering::Relaxed)));
        let inodes = *shared.disk.inodes.lock();
        self.inodes.set(to_i64(inodes.total));
        self.free_inodes.set(to_i64(inodes.free));
        self.inodes_low.set(i64::from(inodes.are_low()));
        let full = [
            &shared.disk.is_full,
            &shared.interface.quota_reached,
            &shared.memory.full,
        ];
        let full = full.iter().any(|flag| flag.load(Ordering::Relaxed));
        self.disk_full.set(i64::from(full));
    }
}

impl Collector for NodeMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges()
            .into_iter()
            .flat_map(Collector::desc)
            .chain(self.feed.desc())
            .collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.read();
        self.gauges()
            .into_iter()
            .flat_map(Collector::collect)
            .chain(self.feed.collect())
            .collect()
    }
}
