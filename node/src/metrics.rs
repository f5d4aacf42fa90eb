//! Metrics of the disk, of replication and of the process, which every interface has.

mod feed;
mod gauges;
mod log_lines;
pub mod meters;
mod scrub;

use std::sync::Arc;

use prometheus::{Registry, Result};
use standby_interface::RoleInfo;
use tokio::sync::watch;

use self::feed::FeedMetrics;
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
    register(registry, shared, role)
}

pub(crate) fn register(
    registry: &Registry,
    shared: &Arc<Shared>,
    role: &watch::Receiver<RoleInfo>,
) -> Result<()> {
    gauges::register_role(registry, role)?;
    gauges::register_shared(registry, shared)?;
    registry.register(Box::new(FeedMetrics::new(Arc::clone(shared))?))?;
    shared.meters.register(registry)?;
    scrub::register(registry, &shared.scrub)?;
    standby_interface::request_log::register(registry)?;
    standby_interface::tls::expiry::register_metrics(registry)?;
    standby_interface::Limit::register_metrics(registry)?;
    registry.register(Box::new(DroppedLogLines::new()?))?;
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
