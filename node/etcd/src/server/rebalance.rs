//! Moves the clients of the HA port from the primary to a follower, where they survive a failover.

use std::time::Duration;

use standby_core::route::Route;
use standby_interface::{MemberInfo, Role, RoleInfo};
use tokio::sync::watch;
use tokio::time::timeout;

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

/// Resolves when the connection with this `route` should get a GOAWAY. A client that names a node would
/// only come back.
pub(super) async fn must_move<'a>(
    mut rebalance: watch::Receiver<Vec<MemberInfo>>,
    route: impl Fn() -> Option<&'a Route>,
) {
    while rebalance.changed().await.is_ok() {
        let is_shared = |route: &Route| {
            let is_named = |member: &MemberInfo| route.names_node(&member.name, &member.ha_url);
            !rebalance.borrow().iter().any(is_named)
        };
        if route().is_some_and(is_shared) {
            return;
        }
    }
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests;
