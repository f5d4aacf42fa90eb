//! Reports readiness to systemd, which etcd's units expect with `Type=notify`.

use std::sync::Arc;

use sd_notify::NotifyState;
use standby_interface::{Replication, Role};

/// Notifies systemd once a standalone node accepts writes. Without `NOTIFY_SOCKET`, it sends nothing.
pub(super) async fn notify_when_ready<O>(replication: Arc<impl Replication<O>>) {
    let mut role = replication.role();
    let is_primary = role.wait_for(|info| info.role == Role::Primary);
    if is_primary.await.is_err() {
        return;
    }
    // If the log takes too long to apply, requests wait for the rest.
    let _ = replication.read_barrier().await;
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot report readiness to systemd");
    }
}
