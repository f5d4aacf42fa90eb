//! What the services need on the HA port, where every node serves the whole API. Replication
//! forwards writes and read barriers; calls that need the lease deadlines go to the primary's
//! client port.

mod link;
mod steady;

use std::sync::Arc;

use standby_interface::{Host, RoleInfo};
use tokio::sync::watch;

use link::PrimaryLink;

/// The state of a node's HA port.
pub(crate) struct Forwarding {
    pub(super) link: PrimaryLink,
    steady_role: watch::Receiver<RoleInfo>,
}

impl Forwarding {
    /// Also returns a task that must run for as long as the port is served.
    pub(crate) fn new(
        host: Arc<dyn Host>,
        role: watch::Receiver<RoleInfo>,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (sender, steady_role) = watch::channel(role.borrow().clone());
        let link = PrimaryLink::new(host);
        (Self { link, steady_role }, steady::follow(role, sender))
    }

    /// The node's role, in which a lost primary still counts as alive for the length of a failover.
    pub(crate) fn steady_role(&self) -> &watch::Receiver<RoleInfo> {
        &self.steady_role
    }

    /// Resolves once the primary has been lost for longer than a failover takes.
    pub(super) async fn leader_lost(&self) {
        let mut role = self.steady_role.clone();
        // The channel closes only at shutdown.
        let _ = role.wait_for(|info| !info.primary_alive).await;
    }
}
