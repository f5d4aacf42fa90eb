//! The Lock service. The head of a [`Queue`] holds the lock.

use tonic::{Request, Response, Status};

use super::node::Node;
use super::queue::{Caller, Calls, Queue, Waiter};
use crate::pb::v3lockpb::lock_server::Lock;
use crate::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::watch::WatchHub;

/// v3lockpb.Lock
pub struct LockService {
    node: Node,
    hub: WatchHub,
    calls: Calls,
}

impl LockService {
    /// Creates the service for `node`. `hub` must be the event sink of the same state.
    pub fn new(node: Node, hub: WatchHub) -> Self {
        let calls = Calls::default();
        Self { node, hub, calls }
    }
}

#[tonic::async_trait]
impl Lock for LockService {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let (caller, request) = Caller::of(&self.node, &self.hub, request);
        let waiter = Waiter {
            queue: Queue::named(&request.name),
            lease: request.lease,
            value: None,
            lost: "mutex: session is expired",
        };
        let (ticket, header) = caller.acquire(&self.calls, waiter).await?;
        let key = ticket.key;
        Ok(Response::new(LockResponse { header, key }))
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let (caller, request) = Caller::of(&self.node, &self.hub, request);
        let header = caller.delete(request.key).await?;
        Ok(Response::new(UnlockResponse { header }))
    }
}
