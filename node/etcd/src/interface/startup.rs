//! A standalone node's start, until it has made itself primary.

use std::time::Duration;

use standby_interface::{Role, RoleInfo};
use tokio::sync::watch;

use crate::limits::STANDALONE_READY_MS;

async fn becomes_primary(mut role: watch::Receiver<RoleInfo>) -> bool {
    let is_primary = |info: &RoleInfo| info.role == Role::Primary;
    role.wait_for(is_primary).await.is_ok()
}

/// Logs the line that scripts written for etcd wait for.
pub(super) async fn log_when_ready(role: watch::Receiver<RoleInfo>) {
    if becomes_primary(role).await {
        tracing::info!("ready to serve client requests");
    }
}

/// Returns when the node should accept connections. As with etcd, an early client waits in the
/// accept queue instead of getting "no leader", or a status from before the log was `applied`. A node
/// that is stuck still answers health checks.
pub(super) async fn await_ready(role: watch::Receiver<RoleInfo>, applied: impl Future) {
    let ready = async {
        if becomes_primary(role).await {
            applied.await;
        }
    };
    let _ = tokio::time::timeout(Duration::from_millis(STANDALONE_READY_MS), ready).await;
}

#[cfg(test)]
mod tests;
