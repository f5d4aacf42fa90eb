//! Checks that a frozen source has not changed since the cluster copied it (M3).
//!
//! The user stops the source before the last step of a cutover, so a source that does not answer
//! passes the check. A member that answers must prove that it is frozen: one that refuses the
//! mirror's calls may still be accepting writes. By then, the source's addresses may also lead to
//! the cluster itself, which counts as no answer.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use standby_archive::{Error, Result, trusting};
use standby_control::mirror::{CUTOVER_ABORTED, SOURCE_AUTH_CHANGED, SOURCE_UNREACHABLE};
use standby_control::v1::FeedSource;
use standby_core::texts::etcd::{ETCD_PREFIX, MIRRORING, STANDBY_PREFIX};
use standby_etcd::pb::etcdserverpb::LeaseTimeToLiveRequest;
use standby_etcd::pb::etcdserverpb::lease_client::LeaseClient;
use standby_etcd::pb::mirrorpb::Mirroring;
use standby_interface::tls::{Origin, PemFile};
use tokio::time::timeout;

use crate::connection::{Connection, call, is_certified};
use crate::options::{Credentials, Endpoint};
use crate::source::Source;
use crate::status::Mirror;

/// Checks that a member refuses writes, and has not changed since the freeze at `revision`.
pub(crate) async fn check_frozen(source: &Source, record: &Mirroring, revision: i64) -> Result<()> {
    if source.revision().await? != revision || !source.refuses_writes().await? {
        return Err(Error::new(
            CUTOVER_ABORTED,
            "the source has accepted writes again, as after `etcdctl alarm disarm` or a restore",
        ));
    }
    source.check_auth(record.auth_digest).await.map(drop)
}

/// Whether `error` proves that the source has changed, so that the cutover cannot finish.
pub(crate) fn is_freeze_lost(error: &Error) -> bool {
    [CUTOVER_ABORTED, SOURCE_AUTH_CHANGED].contains(&error.reason)
}

/// Whether `error` means that no server answered. A sidecar proxy may answer in place of a stopped
/// etcd, but without the prefix that etcd's and Standby's messages have.
fn is_silence(error: &Error) -> bool {
    let is_from_server = [ETCD_PREFIX, STANDBY_PREFIX]
        .iter()
        .any(|prefix| error.message.contains(prefix));
    error.reason == SOURCE_UNREACHABLE && !is_from_server
}

/// Passes if the source is stopped, given the errors of all endpoints that do not lead to the cluster.
fn check_stopped(errors: Vec<Error>) -> Result<()> {
    let answers = errors.into_iter().filter(|error| !is_silence(error));
    match answers.max_by_key(is_freeze_lost) {
        None => Ok(()),
        Some(error) if is_freeze_lost(&error) => Err(error),
        Some(error) => Err(Error::new(
            error.reason,
            format!("the source is neither stopped nor known to be frozen: {error}"),
        )),
    }
}

/// One check of a source that was frozen at `revision`.
pub(crate) struct Poll<'a> {
    pub mirror: &'a Mirror,
    /// The cluster's nodes.
    pub nodes: &'a [FeedSource],
    pub record: &'a Mirroring,
    pub revision: i64,
    /// A member that takes longer than this to answer counts as stopped.
    pub limit: Duration,
}

impl Poll<'_> {
    /// Asks the `known` member, and every endpoint if that does not settle it. Returns a frozen
    /// member, or `None` if all are stopped.
    pub async fn run(&self, known: Option<Source>) -> Result<Option<Source>> {
        if let Some(member) = known {
            let checked = check_frozen(&member, self.record, self.revision);
            match timeout(self.limit, checked).await {
                Ok(Ok(())) => return Ok(Some(member)),
                Ok(Err(error)) if is_freeze_lost(&error) => return Err(error),
                _ => {}
            }
        }
        let options = &self.mirror.options;
        // The Secret may have been deleted together with the source.
        let credentials = options
            .credentials()
            .or_else(|_| options.anonymous().credentials())?;
        let endpoints = options.endpoints()?;
        let mut replies: FuturesUnordered<_> = endpoints
            .iter()
            .map(|endpoint| self.ask(endpoint, &credentials))
            .collect();
        let mut errors = Vec::new();
        while let Some(reply) = replies.next().await {
            match reply {
                Some(Ok(member)) if !errors.iter().any(is_freeze_lost) => return Ok(Some(member)),
                Some(Err(error)) => errors.push(error),
                _ => {}
            }
        }
        check_stopped(errors).map(|()| None)
    }

    /// Returns the endpoint's member if it is frozen, or an error. Returns `None` after a timeout,
    /// and if the endpoint leads to the cluster.
    async fn ask(&self, endpoint: &Endpoint, credentials: &Credentials) -> Option<Result<Source>> {
        let asking = async {
            let cluster_id = Some(self.record.source_cluster_id);
            let member = Source::member(endpoint, credentials, cluster_id).await?;
            check_frozen(&member, self.record, self.revision).await?;
            Ok(member)
        };
        let reply = timeout(self.limit, Box::pin(asking)).await.ok()?;
        let is_refusal = |error: &Error| !is_silence(error) && !is_freeze_lost(error);
        if reply.as_ref().is_err_and(is_refusal)
            && self.leads_to_cluster(endpoint, credentials).await
        {
            return None;
        }
        Some(reply)
    }

    async fn leads_to_cluster(&self, endpoint: &Endpoint, credentials: &Credentials) -> bool {
        is_mirroring(endpoint, credentials).await || self.has_node_certificate(endpoint).await
    }

    /// Whether the endpoint has the certificate of one of the cluster's nodes. This recognizes a
    /// cluster that the source's credentials cannot connect to. A node presents that certificate to
    /// a client that asks for the node's name.
    async fn has_node_certificate(&self, endpoint: &Endpoint) -> bool {
        let path = self.mirror.cluster_ca.as_ref().filter(|_| endpoint.has_tls);
        let ca = path.and_then(|path| PemFile::read("--tls-dir", path).ok());
        let tls = ca.and_then(|ca| trusting(Some(&ca), Origin::Cluster).ok());
        let Some(tls) = tls.map(Arc::new) else {
            return false;
        };
        let names = self.nodes.iter().map(|node| node.name.as_str());
        let handshakes = names.map(|name| is_certified(endpoint, Arc::clone(&tls), name));
        handshakes
            .collect::<FuturesUnordered<_>>()
            .any(async |is_certified| is_certified)
            .await
    }
}

/// Whether the endpoint says that it follows an etcd. The call needs no user.
async fn is_mirroring(endpoint: &Endpoint, credentials: &Credentials) -> bool {
    let Ok(connection) = Connection::open(endpoint, credentials).await else {
        return false;
    };
    let mut client = LeaseClient::new(connection);
    let request = LeaseTimeToLiveRequest::default();
    let reply = call("read a lease", client.lease_time_to_live(request)).await;
    reply.is_err_and(|error| error.message.contains(MIRRORING))
}

#[cfg(test)]
mod tests;
