//! Gauges of the node's role, progress and volume. They are sampled at scrape time, so they are
//! current on every port that serves them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use prometheus::{PullingGauge, Registry, Result};
use standby_interface::{Role, RoleInfo};
use tokio::sync::watch;

use crate::replication::Shared;

pub(super) fn register_role(registry: &Registry, role: &watch::Receiver<RoleInfo>) -> Result<()> {
    let gauge = |name, help, value: fn(&RoleInfo) -> u64| {
        let role = role.clone();
        register(registry, name, help, move || value(&role.borrow()))
    };
    gauge("standby_node_epoch", "Epoch of the adopted view.", |info| {
        info.epoch.0
    })?;
    gauge(
        "standby_node_primary",
        "1 while this node serves as primary.",
        |info| (info.role == Role::Primary).into(),
    )?;
    gauge(
        "etcd_server_has_leader",
        "1 while a live primary is known.",
        |info| info.primary_alive.into(),
    )
}

pub(super) fn register_shared(registry: &Registry, shared: &Arc<Shared>) -> Result<()> {
    let gauge = |name, help, value: fn(&Shared) -> u64| {
        let shared = Arc::clone(shared);
        register(registry, name, help, move || value(&shared))
    };
    gauge(
        "standby_node_commit_index",
        "Index up to which the log is committed.",
        |shared| shared.commit().0,
    )?;
    gauge(
        "standby_node_applied_index",
        "Index up to which the log is applied.",
        |shared| shared.applied().0,
    )?;
    gauge(
        "standby_node_waiting_requests",
        "Client requests waiting for replication.",
        |shared| shared.clients.waiting_requests() as u64,
    )?;
    gauge(
        "standby_node_disk_size_bytes",
        "Size of the volume.",
        |shared| shared.disk.total_bytes.load(Relaxed),
    )?;
    gauge(
        "standby_node_disk_free_bytes",
        "Free bytes on the volume.",
        |shared| shared.disk.free_bytes.load(Relaxed),
    )?;
    gauge(
        "standby_node_disk_inodes",
        "Inodes of the volume; 0 if it has no limit.",
        |shared| shared.disk.inodes.lock().total,
    )?;
    gauge(
        "standby_node_disk_free_inodes",
        "Free inodes on the volume.",
        |shared| shared.disk.inodes.lock().free,
    )?;
    gauge(
        "standby_node_inodes_low",
        "1 while the inodes are down to their reserve, so that ZEO refuses blobs.",
        |shared| shared.disk.inodes.lock().are_low().into(),
    )?;
    gauge(
        "standby_node_disk_full",
        "1 while writes are refused because the disk is full or the quota is reached.",
        |shared| {
            let full = [
                &shared.disk.is_full,
                &shared.interface.quota_reached,
                &shared.memory.full,
            ];
            full.iter().any(|flag| flag.load(Relaxed)).into()
        },
    )
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
fn register(
    registry: &Registry,
    name: &str,
    help: &str,
    value: impl Fn() -> u64 + Send + Sync + 'static,
) -> Result<()> {
    let sample = Box::new(move || value() as f64);
    registry.register(Box::new(PullingGauge::new(name, help, sample)?))
}
