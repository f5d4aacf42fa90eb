//! The Lock service. The head of a [queue](super::queue) holds the lock.

use tonic::{Request, Response, Status};

use super::queue::{Caller, QueueService, Waiter};
use crate::pb::v3lockpb::lock_server::Lock;
use crate::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

#[tonic::async_trait]
impl Lock for QueueService {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        let waiter = Waiter {
            queue: caller.queue(&request.name)?,
            lease: request.lease,
            value: None,
            lost: "mutex: session is expired",
        };
        let (ticket, header) = caller.acquire(waiter).await?;
        let key = ticket.key;
        Ok(Response::new(LockResponse { header, key }))
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        let header = caller.delete(request.key).await?;
        Ok(Response::new(UnlockResponse { header }))
    }
}
