//! Metrics of the disk, of replication and of the process, which every interface has.

mod feed;
mod gauges;
mod log_lines;
pub mod meters;
mod scrub;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use prometheus::{PullingGauge, Registry, Result};
use standby_interface::RoleInfo;
use tokio::sync::watch;

use self::gauges::NodeMetrics;
use self::log_lines::DroppedLogLines;
use crate::replication::Shared;

/// Registers the node's metrics, and spawns the task that follows its role.
pub fn start(
    registry: &Registry,
    shared: &Arc<Shared>,
    role: &watch::Receiver<RoleInfo>,
) -> Result<()> {
    tokio::spawn(count_primary_changes(Arc::clone(shared), role.clone()));
    tokio::spawn(standby_interface::tls::expiry::log_periodically());
    register(registry, shared, role.clone())
}

pub(crate) fn register(
    registry: &Registry,
    shared: &Arc<Shared>,
    role: watch::Receiver<RoleInfo>,
) -> Result<()> {
    registry.register(Box::new(NodeMetrics::new(
        Arc::clone(shared),
        role.clone(),
    )?))?;
    shared.meters.register(registry)?;
    scrub::register(registry, &shared.scrub)?;
    standby_interface::request_log::register(registry)?;
    standby_interface::tls::expiry::register_metrics(registry)?;
    standby_interface::Limit::register_metrics(registry)?;
    registry.register(Box::new(DroppedLogLines::new()?))?;
    registry.register(Box::new(PullingGauge::new(
        "etcd_server_has_leader",
        "1 while a live primary is known.",
        Box::new(move || f64::from(role.borrow().primary_alive)),
    )?))?;
    let shared = Arc::clone(shared);
    #[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
    let disk_size = move || shared.disk.total_bytes.load(Ordering::Relaxed) as f64;
    registry.register(Box::new(PullingGauge::new(
        "standby_node_disk_size_bytes",
        "Size of the volume.",
        Box::new(disk_size),
    )?))?;
    #[cfg(target_os = "linux")]
    registry.register(Box::new(
        prometheus::process_collector::ProcessCollector::for_self(),
    ))?;
    Ok(())
}

/// Counts changes of the primary until the driver stops. Epochs would count each failover twice.
async fn count_primary_changes(shared: Arc<Shared>, mut role: watch::Receiver<RoleInfo>) {
    let mut last = None;
    loop {
        let primary = role.borrow_and_update().primary.clone();
        if primary.is_some() && primary != last {
            shared.meters.primary_changes.inc();
            last = primary;
        }
        if role.changed().await.is_err() {
            return;
        }
    }
}
