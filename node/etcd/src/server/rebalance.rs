//! Moves the clients of the HA port from the primary to a follower, where they survive a failover.

use std::sync::OnceLock;
use std::time::Duration;

use http::uri::Authority;
use standby_interface::{MemberInfo, Role, RoleInfo};
use tokio::sync::watch;
use tokio::time::timeout;

use super::dialed::names;

/// Sends the members to `rebalance` once in each view in which this node has served with a standby
/// for `stable_for`. Clients that stayed would fail with this node.
pub(super) async fn rebalance_when_stable(
    mut role: watch::Receiver<RoleInfo>,
    stable_for: Duration,
    members: impl Fn() -> Vec<MemberInfo>,
    rebalance: watch::Sender<Vec<MemberInfo>>,
) {
    loop {
        let serves = role.borrow_and_update().role == Role::Primary;
        let changed = if let Ok(changed) = timeout(stable_for, role.changed()).await {
            changed
        } else {
            let members = members();
            if serves && members.iter().any(|member| member.synchronous) {
                rebalance.send_replace(members);
            }
            role.changed().await
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Resolves when a connection should get a GOAWAY, by the `authority` of its first request. A client
/// that names a node would only come back. HTTP/1.1 has no authority here, and no graceful close.
pub(super) async fn must_move(
    mut rebalance: watch::Receiver<Vec<MemberInfo>>,
    authority: &OnceLock<Authority>,
) {
    while rebalance.changed().await.is_ok() {
        let is_shared = |authority| {
            !rebalance
                .borrow()
                .iter()
                .any(|member| names(authority, member))
        };
        if authority.get().is_some_and(is_shared) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests;
