//! The Watch service, which connects each stream to the hub. The watch rules are in
//! [`crate::watch`].
//!
//! A stream runs only while the connection asks for its next bytes, so a client that does not read
//! causes no work. It writes its own gRPC body, because the generic encoder would copy every event
//! for every stream.

mod history;
mod responses;

use std::sync::Arc;
use std::time::Duration;

use standby_interface::{Role, RoleInfo};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::{Request, Status, Streaming};

use super::guard::Credentials;
use super::node::{Node, wants_leader};
use crate::error::EtcdError;
use crate::health::knows_leader;
use crate::limits::{
    NO_LEADER_TIMEOUT_MS, WATCH_PROGRESS_INTERVAL_MIN_MS, WATCH_PROGRESS_INTERVAL_MS,
};
use crate::pb::etcdserverpb::WatchRequest;
use crate::watch::WatchHub;

use responses::Responses;

/// etcdserverpb.Watch
pub struct WatchService {
    node: Node,
    hub: WatchHub,
    progress_interval: Duration,
}

impl WatchService {
    /// Creates the service for `node`. `hub` must be the event sink of the same state.
    /// `progress_interval_ms` is raised to the minimum; `None` means [`WATCH_PROGRESS_INTERVAL_MS`].
    #[must_use]
    pub fn new(node: Node, hub: WatchHub, progress_interval_ms: Option<u64>) -> Self {
        let interval_ms = progress_interval_ms
            .unwrap_or(WATCH_PROGRESS_INTERVAL_MS)
            .max(WATCH_PROGRESS_INTERVAL_MIN_MS);
        Self {
            node,
            hub,
            progress_interval: Duration::from_millis(interval_ms),
        }
    }

    /// On the HA port, delays a new stream that would be refused only because a failover is in
    /// progress, or because this node has not applied what its token depends on.
    async fn await_failover(&self, who: &Credentials) {
        let Some(forwarding) = self.node.forwarding() else {
            return;
        };
        // This catches up if the token is refused. The stream refuses each watch, as etcd does.
        let _ = self.node.authorize(who, |_| Ok(())).await;
        if wants_leader(who.metadata()) {
            let mut role = self.node.replication().role();
            let known =
                role.wait_for(|info| info.primary_alive || info.role == Role::PrimaryWaiting);
            tokio::select! {
                _ = known => {}
                () = forwarding.leader_lost() => {}
            }
        }
    }

    /// Opens a stream, and returns the body of its response.
    pub(crate) async fn watch(
        self: &Arc<Self>,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Body, Status> {
        let (who, inbound) = Credentials::split(request);
        self.await_failover(&who).await;
        let needs_leader = wants_leader(who.metadata());
        let role = self.node.replication().role();
        let may_open = |role: &RoleInfo| knows_leader(role) || role.role == Role::PrimaryWaiting;
        // Clients treat "no leader" as the end of their watch, so a waiting primary accepts the
        // stream. It will soon either serve or close it.
        if needs_leader && !may_open(&role.borrow()) {
            return Err(EtcdError::NoLeader.into());
        }
        self.node.guard().await_enforced().await?;
        let end = close_status(role, needs_leader);
        Ok(Responses::new(Arc::clone(self), who, inbound, end).into_body())
    }
}

/// Resolves once no primary has been known for [`NO_LEADER_TIMEOUT_MS`].
async fn leader_lost(mut role: watch::Receiver<RoleInfo>) {
    let limit = Duration::from_millis(NO_LEADER_TIMEOUT_MS);
    loop {
        if role.wait_for(|role| !knows_leader(role)).await.is_err() {
            return;
        }
        match tokio::time::timeout(limit, role.wait_for(knows_leader)).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(_) => return,
        }
    }
}

/// Resolves when a stream that `needs_leader` has none, with the status for the client.
async fn close_status(role: watch::Receiver<RoleInfo>, needs_leader: bool) -> Status {
    if !needs_leader {
        return std::future::pending().await;
    }
    leader_lost(role).await;
    EtcdError::NoLeader.into()
}

#[cfg(test)]
mod tests;
