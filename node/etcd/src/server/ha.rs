//! The HA port, which opens once the node has caught up with a primary.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_interface::{Host, Port, ServeError};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::fallback::{Fallback, SharedFallback};
use super::rebalance::rebalance_when_stable;
use super::{ClientServer, CloseSignals, Endpoint, EndpointTls, Handler, Traffic};
use crate::limits::{HA_OPEN_RETRY_MS, HA_REBALANCE_AFTER_MS};
use crate::services::node::Node;

/// The port on which a node serves the whole API in any role.
pub struct HaPort {
    /// Its address.
    pub port: Port,
    /// Further addresses, for clients that are connected to every node. A primary does not ask those to
    /// move to a follower.
    pub member_ports: Vec<Port>,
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
    /// Serves `service` until `shutdown`, within the limits of the `client_port`. That port gets the
    /// service as its `fallback`.
    pub(super) async fn serve<S: Handler>(
        self,
        node: Node,
        client_port: &ClientServer,
        service: S,
        fallback: &SharedFallback<S>,
        shutdown: CancellationToken,
    ) -> Result<(), ServeError> {
        let opened = shutdown.run_until_cancelled(caught_up(&node)).await;
        if opened.is_none() {
            return Ok(());
        }
        let listen = |flag: &str, port: &Port| -> Result<Endpoint, ServeError> {
            Ok(Endpoint {
                listener: port.listen().map_err(|error| format!("{flag}: {error}"))?,
                tls: self.tls.clone(),
                traffic: Traffic::All,
            })
        };
        let endpoint = listen("--ha-listen", &self.port)?;
        fallback.get_or_init(|| Fallback {
            service: service.clone(),
            role: node.replication().role(),
            bypasses: client_port.signals.bypasses.clone(),
            close_signals: self.close_signals.clone(),
        });
        let connections = client_port.sibling(self.close_signals.clone());
        let mut member_connections = client_port.sibling(self.close_signals);
        member_connections.signals.serves_member_ports = true;
        let mut serving = Vec::new();
        for port in &self.member_ports {
            let endpoint = listen("--member-listen", port)?;
            serving.push(member_connections.serve(endpoint, service.clone(), shutdown.clone()));
        }
        self.host.shared().forwards.store(true, Ordering::Relaxed);
        // Scripts written for etcd wait for this text.
        tracing::info!(address = %self.port.address(), "ready to serve client requests on the HA port");
        let role = node.replication().role();
        let members = move || node.replication().status().members;
        let stable_for = Duration::from_millis(HA_REBALANCE_AFTER_MS) + self.service_delay;
        let rebalancing = rebalance_when_stable(
            role,
            stable_for,
            members,
            connections.signals.rebalance.clone(),
        );
        let _rebalancing = AbortOnDropHandle::new(tokio::spawn(rebalancing));
        serving.push(connections.serve(endpoint, service, shutdown));
        futures::future::join_all(serving).await;
        Ok(())
    }
}

/// Waits until `node` has applied all that a primary has acknowledged. Until then the port refuses
/// connections, so that clients with a list of endpoints use the others.
async fn caught_up(node: &Node) {
    while !node.role().primary_alive || node.barrier().await.is_err() {
        sleep(Duration::from_millis(HA_OPEN_RETRY_MS)).await;
    }
}
