//! The Lease service and the task that expires leases. All times come from the node's clock.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use standby_interface::{Replication, Role};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::guard::{Credentials, any_user};
use super::node::{Node, outcome_mismatch};
use super::primary_calls::Client;
use crate::auth::{Access, Permission};
use crate::call::Call;
use crate::command;
use crate::error::{AuthError, EtcdError};
use crate::lessor::{Expired, Renewal};
use crate::limits::{
    KEEP_ALIVE_BATCH, KEEP_ALIVE_QUEUE, LEASE_EXPIRIES_IN_FLIGHT, LEASE_EXPIRIES_PER_S,
    LEASE_REVOKE_WAIT_MS, LEASE_TICK_MS, MAX_LEASE_TTL_S, MIN_LEASE_TTL_S,
    QUOTA_LEASE_OVERHEAD_BYTES, RECONNECT_DELAY_MS, ROLE_UPDATE_WAIT_MS, SWEEPS_PER_TICK,
};
use crate::pb::etcdserverpb::lease_server::Lease;
use crate::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::state::Outcome;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";

/// etcdserverpb.Lease
pub struct LeaseService<R> {
    node: Node<R>,
}

impl<R> Clone for LeaseService<R> {
    fn clone(&self) -> Self {
        Self {
            node: self.node.clone(),
        }
    }
}

/// A random lease ID. Clients expect it to be positive.
fn random_id() -> i64 {
    rand::random_range(1..=i64::MAX)
}

impl<R: Replication<Outcome>> LeaseService<R> {
    /// Creates the service for `node`.
    pub fn new(node: Node<R>) -> Self {
        Self { node }
    }
}

impl<R: Replication<Outcome>> Node<R> {
    /// Promotes or demotes the lessor to match the node's role. No lease runs before a cutover,
    /// which thus gives each its full TTL.
    fn sync_lessor_role(&self) {
        let role = self.role();
        if self.view().is_mirroring() {
            self.lessor().demote();
        } else if role.role == Role::Primary {
            self.lessor().promote(role.epoch, self.view(), self.now());
        } else if role.role.is_primary() {
            self.lessor().hold(role.epoch, self.now());
        } else {
            self.lessor().demote();
        }
    }

    /// Waits for proof of primacy (V5) and promotes the lessor.
    async fn await_lessor(&self) -> Result<(), EtcdError> {
        self.primacy_barrier().await?;
        self.check_not_mirroring()?;
        if self.role().role == Role::PrimaryWaiting {
            // The proof can arrive before the role update. It does not last, so get another after
            // waiting.
            let mut role = self.replication().role();
            let updated = role.wait_for(|info| info.role != Role::PrimaryWaiting);
            let limit = Duration::from_millis(ROLE_UPDATE_WAIT_MS);
            if tokio::time::timeout(limit, updated).await.is_err() {
                return Err(EtcdError::NoLeader);
            }
            self.primacy_barrier().await?;
        }
        self.sync_lessor_role();
        Ok(())
    }

    /// Checks for expired leases once, and logs a revocation for each.
    pub(crate) async fn tick_leases(&self) {
        self.sync_lessor_role();
        if self.role().role != Role::Primary || !self.prove_primacy().await {
            return;
        }
        // Keep proving primacy while revoking, because a write may hang and block keep-alives too.
        tokio::select! {
            () = self.expire_leases() => {}
            () = self.keep_proving() => {}
        }
    }

    /// Proves primacy on every tick. Never returns.
    async fn keep_proving(&self) {
        loop {
            tokio::time::sleep(Duration::from_millis(LEASE_TICK_MS)).await;
            self.prove_primacy().await;
        }
    }

    /// Revokes expired leases and continues a compaction's deletions.
    async fn expire_leases(&self) {
        let ticks_per_s =
            usize::try_from(1_000 / LEASE_TICK_MS).expect("the tick rate fits in usize");
        let max = LEASE_EXPIRIES_PER_S / ticks_per_s;
        let expired = self.lessor().take_expired(self.view(), self.now(), max);
        let node = &self;
        futures::stream::iter(expired)
            .for_each_concurrent(LEASE_EXPIRIES_IN_FLIGHT, |expired| async move {
                let Expired {
                    id,
                    granted_index,
                    epoch,
                } = expired;
                let expire = command::expire_lease(id, granted_index, epoch);
                if let Err(error) = node.write(expire).await {
                    tracing::debug!(lease = id, %error, "cannot revoke an expired lease; will retry");
                }
                node.lessor().revoked.notify_waiters();
            })
            .await;
        // A follower may have forwarded the revocation that a keep-alive is waiting for.
        self.lessor().revoked.notify_waiters();
        self.continue_compaction().await;
    }

    async fn continue_compaction(&self) {
        let view = self.view();
        // A compaction keeps the deletions of its own revision, and with them their keys.
        if self.role().role == Role::Primary
            && view.memory().needs_tombstones_freed()
            && !view.is_sweeping()
            && !view.is_mirroring()
            && let Err(error) = self.compact(view.compacted_revision() + 1).await
        {
            tracing::debug!(%error, "cannot compact to free deleted keys; will retry");
        }
        for _ in 0..SWEEPS_PER_TICK {
            if self.role().role != Role::Primary || !view.can_sweep() {
                break;
            }
            if let Err(error) = self.write(command::sweep()).await {
                tracing::debug!(%error, "cannot continue the compaction; will retry");
                break;
            }
        }
    }

    /// Tries to prove primacy. Without proof no keep-alive is served, so no lease may expire
    /// either, and the lessor later adds the lost time back.
    async fn prove_primacy(&self) -> bool {
        let proven = self.primacy_barrier().await.is_ok();
        if proven {
            self.lessor().record_proof(self.view(), self.now());
        }
        proven
    }

    /// Expires leases and continues compactions until the future is dropped.
    pub async fn run_leases(self) {
        let mut role = self.replication().role();
        let mut ticks = tokio::time::interval(Duration::from_millis(LEASE_TICK_MS));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let expire = async {
            loop {
                ticks.tick().await;
                self.tick_leases().await;
            }
        };
        // A tick may wait through several epochs, and the lessor must see each of them.
        let follow_role = async {
            while role.changed().await.is_ok() {
                self.sync_lessor_role();
            }
        };
        tokio::select! {
            () = expire => {}
            () = follow_role => {}
        }
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if it does not exist.
    async fn renew(&self, id: i64) -> Result<i64, EtcdError> {
        let limit = Duration::from_millis(LEASE_REVOKE_WAIT_MS);
        tokio::time::timeout(limit, self.try_renew(id))
            .await
            .unwrap_or(Err(EtcdError::Timeout))
    }

    async fn try_renew(&self, id: i64) -> Result<i64, EtcdError> {
        loop {
            self.check_primary()?;
            self.await_lessor().await?;
            let revoked = self.lessor().revoked.notified();
            tokio::pin!(revoked);
            // Register before checking, so that no notification is missed.
            revoked.as_mut().enable();
            match self.lessor().renew(id, self.view(), self.now()) {
                Renewal::Renewed(ttl_s) => return Ok(ttl_s),
                Renewal::Unknown => return Ok(0),
                Renewal::NotPrimary => return Err(EtcdError::LeaderChanged),
                Renewal::Expired => revoked.await,
            }
        }
    }

    /// Handles one request of an accepted keep-alive stream.
    pub(super) async fn keep_alive(
        &self,
        request: &LeaseKeepAliveRequest,
    ) -> Result<LeaseKeepAliveResponse, EtcdError> {
        // Read the revision first, so that a later revocation never has an older revision than this
        // response.
        let header = Some(self.current_header());
        let renewed = self.renew(request.id).await;
        let ttl = renewed.map_err(|error| self.keep_alive_error(error))?;
        Ok(LeaseKeepAliveResponse {
            header,
            id: request.id,
            ttl,
        })
    }

    /// Renews several leases under one proof of primacy. Returns the responses for as many of the
    /// first `ids` as need no wait for a revocation or a role change, and for at least one.
    pub(super) async fn keep_alive_batch(
        &self,
        ids: &[i64],
    ) -> Result<Vec<LeaseKeepAliveResponse>, EtcdError> {
        let Some((&id, rest)) = ids.split_first() else {
            return Ok(Vec::new());
        };
        // Its proof is newer than every request of the batch.
        let first = self.keep_alive(&LeaseKeepAliveRequest { id }).await?;
        let header = first.header;
        let rest = rest.iter().map_while(|&id| {
            let ttl = match self.lessor().renew(id, self.view(), self.now()) {
                Renewal::Renewed(ttl_s) => ttl_s,
                Renewal::Unknown => 0,
                Renewal::Expired | Renewal::NotPrimary => return None,
            };
            Some(LeaseKeepAliveResponse { header, id, ttl })
        });
        Ok(std::iter::once(first).chain(rest).collect())
    }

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

    /// Like [`Self::keep_alive_batch`], for as many of the first `ids` as the user may renew.
    pub(super) async fn keep_alive_as(
        &self,
        who: &Credentials,
        ids: &[i64],
    ) -> Result<Vec<LeaseKeepAliveResponse>, EtcdError> {
        let rule = |id: i64| {
            move |access: Access<'_>| self.check_lease(access, Permission::Write, Some(id))
        };
        let Some((first, rest)) = ids.split_first() else {
            return Ok(Vec::new());
        };
        self.authorize(who, rule(*first)).await?;
        let is_permitted = |id: &&i64| self.guard().check(who, rule(**id)).is_ok();
        let further = rest.iter().take_while(is_permitted).count();
        self.keep_alive_batch(&ids[..=further]).await
    }

    /// Like [`Self::keep_alive_as`], on the primary if this is the HA port.
    async fn keep_alive_anywhere(
        &self,
        client: &mut Client,
        ids: &[i64],
    ) -> Result<Vec<LeaseKeepAliveResponse>, Status> {
        let Some(forwarding) = self.forwarding() else {
            return Ok(self.keep_alive_as(&client.who, ids).await?);
        };
        let requests: Vec<_> = ids.iter().map(|&id| LeaseKeepAliveRequest { id }).collect();
        let called = self.call_primary(forwarding, client, KEEP_ALIVE, &requests);
        let mut responses: Vec<LeaseKeepAliveResponse> = called.await?;
        for response in &mut responses {
            self.complete(&mut response.header);
        }
        Ok(responses)
    }

    /// Maps errors to "leader changed" when another node is or is becoming primary, because clients
    /// retry on it. Some do not retry on "not supported", and clients that require a leader abandon
    /// their leases on "no leader".
    fn keep_alive_error(&self, error: EtcdError) -> EtcdError {
        match (&error, self.role().role) {
            (EtcdError::NotSupportedForLearner, _) | (EtcdError::NoLeader, Role::SteppedDown) => {
                EtcdError::LeaderChanged
            }
            _ => error,
        }
    }
}

type KeepAliveResponses =
    Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
impl<R: Replication<Outcome>> Lease for LeaseService<R> {
    type LeaseKeepAliveStream = KeepAliveResponses;

    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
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
        self.node.check_primary()?;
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
        let lease = keys.then(|| view.lease(id)).flatten();
        let keys = lease.map(|lease| lease.keys).unwrap_or_default();
        let rule = |access: Access<'_>| access.keys(Permission::Read, &keys);
        self.node.guard().check(&who, rule)?;
        let header = Some(self.node.current_header());
        let response = LeaseTimeToLiveResponse {
            header,
            id,
            ttl,
            granted_ttl: grant.ttl_s,
            keys: keys.into_iter().collect(),
        };
        Ok(Response::new(response))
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

/// Serves keep-alives in order until the client closes the stream or one fails.
async fn keep_alives<R: Replication<Outcome>>(
    node: Node<R>,
    who: Credentials,
    mut requests: Streaming<LeaseKeepAliveRequest>,
    responses: mpsc::Sender<Result<LeaseKeepAliveResponse, Status>>,
) {
    // A stream error means that the client has disconnected.
    let id_of = |request: Option<Result<LeaseKeepAliveRequest, Status>>| Some(request?.ok()?.id);
    let mut ids = Vec::new();
    let mut is_open = true;
    let closing = Call::of(who.extensions(), node.view().memory()).streams_closing();
    // The delay lets a stream that has just begun receive its first request.
    let delay = |()| tokio::time::sleep(Duration::from_millis(RECONNECT_DELAY_MS));
    let mut closing = pin!(closing.then(delay));
    let mut client = Client::new(who);
    loop {
        if ids.is_empty() {
            let request = tokio::select! {
                biased;
                request = requests.next(), if is_open => request,
                () = responses.closed(), if is_open => None,
                () = &mut closing, if is_open => {
                    let _ = responses.send(Err(EtcdError::Stopped.into())).await;
                    None
                }
                else => None,
            };
            let Some(id) = id_of(request) else { return };
            ids.push(id);
        }
        while is_open && ids.len() < KEEP_ALIVE_BATCH {
            match requests.next().now_or_never().map(id_of) {
                Some(Some(id)) => ids.push(id),
                Some(None) => is_open = false,
                None => break,
            }
        }
        let batch = match node.keep_alive_anywhere(&mut client, &ids).await {
            Ok(batch) => batch,
            Err(status) => {
                // The client may have disconnected.
                let _ = responses.send(Err(status)).await;
                return;
            }
        };
        ids.drain(..batch.len());
        for response in batch {
            if responses.send(Ok(response)).await.is_err() {
                return;
            }
        }
    }
}
