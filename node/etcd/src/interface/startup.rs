//! Waits for a standalone node to make itself primary after it starts.

use std::time::Duration;

use standby_interface::{Role, RoleInfo};
use tokio::sync::watch;

use crate::limits::STANDALONE_READY_MS;

/// Waits until the node is primary and has `applied` its log, so that requests need not wait.
async fn becomes_ready(mut role: watch::Receiver<RoleInfo>, applied: impl Future) -> bool {
    let is_primary = |info: &RoleInfo| info.role == Role::Primary;
    let is_running = role.wait_for(is_primary).await.is_ok();
    if is_running {
        applied.await;
    }
    is_running
}

/// Logs the line that scripts written for etcd wait for.
pub(super) async fn log_when_ready(role: watch::Receiver<RoleInfo>, applied: impl Future) {
    if becomes_ready(role, applied).await {
        tracing::info!("ready to serve client requests");
    }
}

/// Returns when the node should accept connections. As with etcd, an early client waits in the
/// accept queue instead of getting "no leader". A node that is stuck still answers health checks.
pub(super) async fn await_ready(role: watch::Receiver<RoleInfo>, applied: impl Future) {
    let limit = Duration::from_millis(STANDALONE_READY_MS);
    let _ = tokio::time::timeout(limit, becomes_ready(role, applied)).await;
}

#[cfg(test)]
mod tests;
