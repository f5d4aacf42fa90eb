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

use super::guard::{Credentials, Guard};
use crate::error::EtcdError;
use crate::limits::{
    NO_LEADER_TIMEOUT_MS, WATCH_PROGRESS_INTERVAL_MIN_MS, WATCH_PROGRESS_INTERVAL_MS,
};
use crate::pb::etcdserverpb::{ResponseHeader, WatchRequest};
use crate::state::ReadView;
use crate::watch::WatchHub;

use responses::Responses;

/// Builds response headers with everything but the revision.
pub type HeaderSource = Arc<dyn Fn() -> ResponseHeader + Send + Sync>;

/// etcdserverpb.Watch
#[derive(Clone)]
pub struct WatchService {
    parts: Arc<Parts>,
}

struct Parts {
    hub: WatchHub,
    view: ReadView,
    header: HeaderSource,
    guard: Arc<Guard>,
    role: watch::Receiver<RoleInfo>,
    progress_interval: Duration,
}

impl WatchService {
    /// Creates the service for `hub` and the `view` of the same state. `progress_interval_ms` is
    /// raised to the minimum; `None` means [`WATCH_PROGRESS_INTERVAL_MS`].
    #[must_use]
    pub fn new(
        hub: WatchHub,
        view: ReadView,
        header: HeaderSource,
        guard: Arc<Guard>,
        role: watch::Receiver<RoleInfo>,
        progress_interval_ms: Option<u64>,
    ) -> Self {
        let interval_ms = progress_interval_ms
            .unwrap_or(WATCH_PROGRESS_INTERVAL_MS)
            .max(WATCH_PROGRESS_INTERVAL_MIN_MS);
        let progress_interval = Duration::from_millis(interval_ms);
        let parts = Parts {
            hub,
            view,
            header,
            guard,
            role,
            progress_interval,
        };
        Self {
            parts: Arc::new(parts),
        }
    }

    /// Opens a stream, and returns the body of its response.
    pub(crate) async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Body, Status> {
        let metadata = request.metadata();
        let needs_leader = metadata
            .get("hasleader")
            .is_some_and(|value| value == "true");
        let may_open = |role: &RoleInfo| knows_leader(role) || role.role == Role::PrimaryWaiting;
        // Clients treat "no leader" as the end of their watch, so a waiting primary accepts the
        // stream. It will soon either serve or close it.
        if needs_leader && !may_open(&self.parts.role.borrow()) {
            return Err(EtcdError::NoLeader.into());
        }
        let (who, inbound) = Credentials::split(request);
        self.parts.guard.await_enforced().await?;
        let end = close_status(self.parts.role.clone(), needs_leader);
        Ok(Responses::new(Arc::clone(&self.parts), who, inbound, end).into_body())
    }
}

fn knows_leader(role: &RoleInfo) -> bool {
    role.primary.is_some() && role.primary_alive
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
