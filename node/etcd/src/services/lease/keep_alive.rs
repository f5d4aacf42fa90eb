//! Renews leases, and serves keep-alive streams.

use std::pin::pin;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use standby_interface::Role;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::auth::{Access, Permission};
use crate::call::Call;
use crate::error::EtcdError;
use crate::lessor::Renewal;
use crate::limits::{KEEP_ALIVE_BATCH, LEASE_REVOKE_WAIT_MS, RECONNECT_DELAY_MS};
use crate::pb::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use crate::services::guard::Credentials;
use crate::services::node::Node;
use crate::services::primary_calls::Client;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

impl Node {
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
    pub(in crate::services) async fn keep_alive(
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
    pub(in crate::services) async fn keep_alive_batch(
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

    /// Like [`Self::keep_alive_batch`], for as many of the first `ids` as the user may renew.
    pub(in crate::services) async fn keep_alive_as(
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

/// Serves keep-alives in order until the client closes the stream or one fails.
pub(super) async fn keep_alives(
    node: Node,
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
