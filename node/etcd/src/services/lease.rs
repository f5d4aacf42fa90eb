//! The Lease service. All times come from the node's clock.

mod expiry;
mod keep_alive;

use std::collections::BTreeSet;
use std::pin::Pin;

use futures::Stream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::keep_alive::keep_alives;
use super::guard::{Credentials, any_user};
use super::node::{Node, outcome_mismatch};
use crate::auth::{Access, Permission};
use crate::call::{Call, Effort};
use crate::command;
use crate::error::{AuthError, EtcdError};
use crate::limits::{
    KEEP_ALIVE_QUEUE, MAX_LEASE_TTL_S, MIN_LEASE_TTL_S, QUOTA_LEASE_OVERHEAD_BYTES,
};
use crate::pb::etcdserverpb::lease_server::Lease;
use crate::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::state::Outcome;

const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";

/// etcdserverpb.Lease
pub struct LeaseService {
    node: Node,
}

/// A random lease ID. Clients expect it to be positive.
fn random_id() -> i64 {
    rand::random_range(1..=i64::MAX)
}

impl LeaseService {
    /// Creates the service for `node`.
    pub fn new(node: Node) -> Self {
        Self { node }
    }
}

impl Node {
    /// Requires `permission` on the keys of the lease `id`, or of every lease.
    fn check_lease(
        &self,
        access: Access<'_>,
        permission: Permission,
        id: Option<i64>,
    ) -> Result<(), AuthError> {
        access.existing_user()?;
        let check = |keys: &_| access.keys(permission, keys);
        self.view().check_lease_keys(id, check)
    }
}

type KeepAliveResponses =
    Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Lease for LeaseService {
    type LeaseKeepAliveStream = KeepAliveResponses;

    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_reaches_primary()?;
        let (who, LeaseGrantRequest { ttl, id }) = Credentials::split(request);
        let caller = self.node.authorize_write(&who, any_user).await?;
        self.node.check_quota(QUOTA_LEASE_OVERHEAD_BYTES)?;
        if ttl > MAX_LEASE_TTL_S {
            return Err(EtcdError::LeaseTtlTooLarge.into());
        }
        let id = if id == 0 { random_id() } else { id };
        let command = command::grant_lease(id, ttl.max(MIN_LEASE_TTL_S));
        match self.node.write_as(command, caller).await? {
            Outcome::GrantLease(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_reaches_primary()?;
        let (who, LeaseRevokeRequest { id }) = Credentials::split(request);
        let caller = self.node.authorize_write(&who, any_user).await?;
        let command = command::revoke_lease(id);
        match self.node.write_as(command, caller).await? {
            Outcome::RevokeLease(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                self.node.lessor().revoked.notify_waiters();
                Ok(Response::new(response))
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<KeepAliveResponses>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        let (sender, receiver) = mpsc::channel(KEEP_ALIVE_QUEUE);
        let (who, requests) = Credentials::split(request);
        tokio::spawn(keep_alives(self.node.clone(), who, requests, sender));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        // This check comes first, so that the mirror needs no credentials to distinguish this
        // cluster from its source.
        self.node.check_not_mirroring()?;
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        if let Some(forwarding) = self.node.forwarding() {
            let called = self.node.ask_primary(forwarding, TIME_TO_LIVE, request);
            let mut response: LeaseTimeToLiveResponse = called.await?;
            self.node.complete(&mut response.header);
            return Ok(Response::new(response));
        }
        self.node.await_lessor().await?;
        let (who, LeaseTimeToLiveRequest { id, keys }) = Credentials::split(request);
        self.node.authorize(&who, any_user).await?;
        let view = self.node.view();
        let Some(grant) = view.grant(id) else {
            let header = Some(self.node.current_header());
            let response = LeaseTimeToLiveResponse {
                header,
                id,
                ttl: -1,
                ..LeaseTimeToLiveResponse::default()
            };
            return Ok(Response::new(response));
        };
        let remaining = self.node.lessor().remaining(id, view, self.node.now());
        let remaining = remaining.ok_or(EtcdError::LeaderChanged)?;
        let ttl = i64::try_from(remaining.as_millis() / 1_000).unwrap_or(i64::MAX);
        let keys = if keys {
            let read = |memory: &mut _| view.lease_keys(id, memory);
            let call = Call::of(who.extensions(), view.memory());
            call.read(Effort::Range, view.memory().response_max(), read)
                .await?
        } else {
            Response::new(BTreeSet::new())
        };
        let rule = |access: Access<'_>| access.keys(Permission::Read, keys.get_ref());
        self.node.guard().check(&who, rule)?;
        let header = Some(self.node.current_header());
        Ok(keys.map(|keys| LeaseTimeToLiveResponse {
            header,
            id,
            ttl,
            granted_ttl: grant.ttl_s,
            keys: keys.into_iter().collect(),
        }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        if let Some(forwarding) = self.node.forwarding() {
            let called = self.node.ask_primary(forwarding, LEASES, request);
            let mut response: LeaseLeasesResponse = called.await?;
            self.node.complete(&mut response.header);
            return Ok(Response::new(response));
        }
        self.node.await_lessor().await?;
        let (who, _) = Credentials::split(request);
        let rule = |access: Access<'_>| self.node.check_lease(access, Permission::Read, None);
        self.node.authorize(&who, rule).await?;
        let leases = self
            .node
            .lessor()
            .by_deadline(self.node.view(), self.node.now());
        let leases = leases.ok_or(EtcdError::LeaderChanged)?;
        let leases = leases.into_iter().map(|id| LeaseStatus { id }).collect();
        let header = Some(self.node.current_header());
        Ok(Response::new(LeaseLeasesResponse { header, leases }))
    }
}
