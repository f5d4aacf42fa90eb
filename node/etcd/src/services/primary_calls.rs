//! Sends a call from the HA port to the primary's client port, and retries it through a failover.
//! Calls that need the lease deadlines go this way, because only the primary tracks those.

use std::time::Duration;

use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Status};

use super::forwarding::Forwarding;
use super::guard::Credentials;
use super::node::{Node, wants_leader};
use crate::error::{AuthError, EtcdError};
use crate::limits::{FORWARD_RETRY_MS, PRIMARY_CALL_MS};
use crate::server::not_primary::is_refusal;

/// The client for which calls are sent to the primary, which checks its permissions.
pub(super) struct Client {
    pub who: Credentials,
    /// Replaces the client's token, once the primary has refused that.
    token: Option<AsciiMetadataValue>,
}

impl Client {
    pub fn new(who: Credentials) -> Self {
        Self { who, token: None }
    }
}

/// Whether another attempt may succeed. tonic reports a broken connection with several codes.
fn is_transient(status: &Status) -> bool {
    use Code::{Cancelled, Internal, Unavailable, Unknown};
    matches!(status.code(), Unavailable | Unknown | Internal | Cancelled) || is_refusal(status)
}

impl Node {
    /// Calls the method at `path` on the primary, also if that is this node, and repeats the call
    /// through a failover. Returns the responses to at least the first of `requests`.
    pub(super) async fn call_primary<Q, A>(
        &self,
        forwarding: &Forwarding,
        client: &mut Client,
        path: &'static str,
        requests: &[Q],
    ) -> Result<Vec<A>, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        // Only extends a simple token on this node, as any call does. The primary decides.
        let _ = self.guard().check(&client.who, |_| Ok(()));
        let needs_leader = wants_leader(client.who.metadata());
        let attempts = async {
            let mut may_renew_token = true;
            loop {
                let called = self.call_once(forwarding, client, path, requests);
                match called.await {
                    Err(status) if is_transient(&status) => {
                        tracing::debug!(%status, path, "a call to the primary failed; will retry");
                        sleep(Duration::from_millis(FORWARD_RETRY_MS)).await;
                    }
                    // A simple token is extended only where it is used, so a new primary may take
                    // it for expired.
                    Err(status)
                        if may_renew_token
                            && status.message() == AuthError::InvalidToken.to_string() =>
                    {
                        client.token = Some(self.guard().renew_token(&client.who).ok_or(status)?);
                        may_renew_token = false;
                    }
                    answer => return answer,
                }
            }
        };
        tokio::select! {
            biased;
            answer = timeout(Duration::from_millis(PRIMARY_CALL_MS), attempts) => {
                answer.unwrap_or_else(|_| Err(EtcdError::Timeout.into()))
            }
            () = forwarding.leader_lost(), if needs_leader => Err(EtcdError::NoLeader.into()),
        }
    }

    /// Like [`Self::call_primary`], for a unary call.
    pub(super) async fn ask_primary<Q, A>(
        &self,
        forwarding: &Forwarding,
        path: &'static str,
        request: Request<Q>,
    ) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let (who, message) = Credentials::split(request);
        let mut client = Client::new(who);
        let requests = [message];
        let called = self.call_primary(forwarding, &mut client, path, &requests);
        Ok(called.await?.swap_remove(0))
    }

    async fn call_once<Q, A>(
        &self,
        forwarding: &Forwarding,
        client: &Client,
        path: &'static str,
        requests: &[Q],
    ) -> Result<Vec<A>, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let mut role = self.replication().role();
        let primary = role.borrow().primary.clone().ok_or(EtcdError::NoLeader)?;
        let mut request = client.who.request(requests.to_vec());
        if let Some(token) = &client.token {
            request.metadata_mut().insert("token", token.clone());
        }
        // A primary that is stopped or cut off never answers.
        let replaced = role.wait_for(|info| info.primary.as_ref() != Some(&primary));
        tokio::select! {
            answer = forwarding.link.call(&primary, path, request) => answer,
            _ = replaced => Err(EtcdError::LeaderChanged.into()),
        }
    }
}
