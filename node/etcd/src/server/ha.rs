//! The HA port: when it opens, and when a primary asks its clients to move to a follower.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::uri::Authority;
use standby_interface::{Host, MemberInfo, Port, Replication, Role, RoleInfo, ServeError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{ClientServer, CloseSignals, Endpoint, EndpointTls, Handler, Traffic};
use crate::limits::{HA_OPEN_RETRY_MS, HA_REBALANCE_AFTER_MS};
use crate::services::node::Node;
use crate::state::Outcome;

/// The port on which a node serves the whole API in any role.
pub struct HaPort {
    /// Its address.
    pub port: Port,
    /// `None` for plaintext.
    pub tls: Option<EndpointTls>,
    /// Connects to the primary.
    pub host: Arc<dyn Host>,
    /// The signals of its connections, which a change of role does not close.
    pub close_signals: CloseSignals,
    /// See [`standby_interface::ServeParts::service_delay`].
    pub service_delay: Duration,
}

impl HaPort {
    /// Serves `service` until `shutdown`, within the limits of the `client_port`.
    pub(super) async fn serve<R: Replication<Outcome>>(
        self,
        node: Node<R>,
        client_port: &ClientServer,
        service: impl Handler,
        shutdown: CancellationToken,
    ) -> Result<(), ServeError> {
        let opened = shutdown.run_until_cancelled(caught_up(&node)).await;
        if opened.is_none() {
            return Ok(());
        }
        let listener = self.port.listen();
        let endpoint = Endpoint {
            listener: listener.map_err(|error| format!("--ha-listen: {error}"))?,
            tls: self.tls,
            traffic: Traffic::All,
        };
        self.host.set_forwarding();
        // Scripts written for etcd wait for this text.
        tracing::info!(address = %self.port.address(), "ready to serve client requests on the HA port");
        let connections = client_port.sibling(self.close_signals);
        let role = node.replication().role();
        let members = move || node.replication().status().members;
        let stable_for = Duration::from_millis(HA_REBALANCE_AFTER_MS) + self.service_delay;
        let rebalancing =
            rebalance_when_stable(role, stable_for, members, connections.rebalance.clone());
        let _rebalancing = AbortOnDropHandle::new(tokio::spawn(rebalancing));
        connections.serve(endpoint, service, shutdown).await;
        Ok(())
    }
}

/// Waits until `node` has applied all that a primary has acknowledged. Until then the port refuses
/// connections, so that clients with a list of endpoints use the others.
async fn caught_up<R: Replication<Outcome>>(node: &Node<R>) {
    while !node.role().primary_alive || node.barrier().await.is_err() {
        sleep(Duration::from_millis(HA_OPEN_RETRY_MS)).await;
    }
}

/// Sends the members to `rebalance` once in each view in which this node has served with a standby
/// for `stable_for`. Clients that stayed would fail with this node.
async fn rebalance_when_stable(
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

/// Whether `authority` is the member's URL, or a DNS name that starts with the member's name.
fn names(authority: &Authority, member: &MemberInfo) -> bool {
    let advertised = member.ha_url.split_once("://").map(|(_, rest)| rest);
    advertised == Some(authority.as_str())
        || authority.host().split('.').next() == Some(member.name.as_str())
}

#[cfg(test)]
mod tests;
