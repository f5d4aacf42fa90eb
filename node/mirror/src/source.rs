//! The calls to one member of the source. Only [`Source::set_alarm`] changes anything.

use bytes::Bytes;
use futures::stream::{self, FuturesUnordered};
use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use standby_archive::{Error, Result};
use standby_control::mirror::{
    HASH_MISMATCH, SOURCE_ACCESS_DENIED, SOURCE_ALARM, SOURCE_AUTH_CHANGED, SOURCE_CHANGED,
    SOURCE_COMPACTED, SOURCE_UNREACHABLE, SOURCE_UNSUPPORTED,
};
use standby_core::texts::etcd::FUTURE_REVISION;
use standby_etcd::pb::etcdserverpb::alarm_request::AlarmAction;
use standby_etcd::pb::etcdserverpb::auth_client::AuthClient;
use standby_etcd::pb::etcdserverpb::kv_client::KvClient;
use standby_etcd::pb::etcdserverpb::lease_client::LeaseClient;
use standby_etcd::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use standby_etcd::pb::etcdserverpb::watch_client::WatchClient;
use standby_etcd::pb::etcdserverpb::watch_request::RequestUnion;
use standby_etcd::pb::etcdserverpb::{self as pb, AlarmType};
use standby_etcd::pb::mirrorpb::Lease;
use standby_etcd::state::ReadView;
use tonic::{Code, Streaming};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::connection::{Connection, call, rejection, scan, unless, within};
use crate::limits::{CALL_TIMEOUT, LEASE_CALLS_MAX, RESPONSE_BYTES_MAX};
use crate::options::{Credentials, Endpoint, SourceOptions};

/// As both ends of a range, it selects every key.
const ALL_KEYS: Bytes = Bytes::from_static(&[0]);

/// The advice when the cluster cannot continue to follow its source. It says to keep the cluster,
/// which may have the only copy of the latest writes.
pub(crate) const COPY_AGAIN: &str =
    "copy the source into a new cluster, and keep this one if the source was restored";

/// A member that has answered a linearizable read. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Source {
    connection: Connection,
    pub url: String,
    pub version: String,
    pub cluster_id: u64,
    /// The size of its database file.
    pub file_bytes: u64,
}

/// A result of `HashKV`.
#[derive(Clone, Copy)]
pub(crate) struct Hashed {
    pub revision: i64,
    pub compacted: i64,
    pub hash: u32,
}

/// Identifies the source's users and roles, so that a change can be detected.
pub(crate) struct AuthDigest {
    pub digest: u64,
    /// Whether a change of any password would change the digest.
    covers_passwords: bool,
}

/// Whether any client may change users and roles while this version of etcd is frozen. Before 3.6,
/// the `CORRUPT` alarm disables that permission check.
pub(crate) fn skips_auth_when_frozen(version: &str) -> bool {
    ["3.4.", "3.5."]
        .iter()
        .any(|prefix| version.starts_with(prefix))
}

impl Source {
    /// Connects to the first member that answers, and that is of `cluster_id` if one is given.
    pub async fn connect(options: &SourceOptions, cluster_id: Option<u64>) -> Result<Self> {
        let endpoints = options.endpoints()?;
        let credentials = options.credentials()?;
        let mut attempts = FuturesUnordered::new();
        for endpoint in &endpoints {
            attempts.push(Self::member(endpoint, &credentials, cluster_id));
        }
        let mut errors = Vec::new();
        while let Some(result) = attempts.next().await {
            match result {
                Ok(source) => return Ok(source),
                Err(error) => errors.push(error),
            }
        }
        errors.sort_by_key(|error| (error.reason == SOURCE_UNREACHABLE, error.message.clone()));
        let reason = errors
            .first()
            .map_or(SOURCE_UNREACHABLE, |error| error.reason);
        let messages: Vec<_> = errors.into_iter().map(|error| error.message).collect();
        Err(Error::new(reason, messages.join("; ")))
    }

    /// Connects to one member.
    pub async fn member(
        endpoint: &Endpoint,
        credentials: &Credentials,
        cluster_id: Option<u64>,
    ) -> Result<Self> {
        let error = match Self::open(endpoint, credentials, cluster_id).await {
            Err(error) if endpoint.has_tls && error.reason == SOURCE_UNREACHABLE => {
                rejection(endpoint, credentials).await.unwrap_or(error)
            }
            Err(error) => error,
            opened => return opened,
        };
        Err(Error::new(error.reason, format!("{endpoint}: {error}")))
    }

    async fn open(
        endpoint: &Endpoint,
        credentials: &Credentials,
        cluster_id: Option<u64>,
    ) -> Result<Self> {
        let mut source = Self {
            connection: Connection::open(endpoint, credentials).await?,
            url: endpoint.to_string(),
            version: String::new(),
            cluster_id: 0,
            file_bytes: 0,
        };
        if let Some(login) = credentials.login.clone() {
            let reply = call("log in", source.auth().authenticate(login)).await;
            let reply = unless(SOURCE_UNSUPPORTED, reply)?;
            source.connection.token = reply.and_then(|reply| reply.token.parse().ok());
        }
        source.cluster_id = source.header(0).await?.cluster_id;
        if let Some(copied) = cluster_id.filter(|id| *id != source.cluster_id) {
            let message = format!(
                "it has the cluster ID {:x}, but the data was copied from {copied:x}",
                source.cluster_id
            );
            return Err(Error::new(SOURCE_CHANGED, message));
        }
        let status = call(
            "read the source's version",
            source.maintenance().status(pb::StatusRequest {}),
        )
        .await?;
        source.version = status.version;
        source.file_bytes = status.db_size.unsigned_abs();
        Ok(source)
    }

    pub fn kv(&self) -> KvClient<Connection> {
        KvClient::new(self.connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn maintenance(&self) -> MaintenanceClient<Connection> {
        MaintenanceClient::new(self.connection.clone())
    }

    fn auth(&self) -> AuthClient<Connection> {
        AuthClient::new(self.connection.clone())
    }

    fn lease(&self) -> LeaseClient<Connection> {
        LeaseClient::new(self.connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    async fn header(&self, revision: i64) -> Result<pb::ResponseHeader> {
        let request = pb::RangeRequest {
            key: "health".into(),
            revision,
            ..Default::default()
        };
        let reply = call("read from the source", self.kv().range(request)).await?;
        Ok(reply.header.unwrap_or_default())
    }

    /// The current revision, by a linearizable read.
    pub async fn revision(&self) -> Result<i64> {
        Ok(self.header(0).await?.revision)
    }

    /// The number of keys at `revision`.
    pub async fn count(&self, revision: i64) -> Result<u64> {
        let request = pb::RangeRequest {
            key: ALL_KEYS,
            range_end: ALL_KEYS,
            revision,
            count_only: true,
            ..Default::default()
        };
        let reply = scan("count the source's keys", self.kv().range(request)).await?;
        Ok(reply.count.unsigned_abs())
    }

    /// Watches every key.
    pub async fn watch(
        &self,
        start_revision: i64,
        fragment: bool,
    ) -> Result<Streaming<pb::WatchResponse>> {
        let create = pb::WatchCreateRequest {
            key: ALL_KEYS,
            range_end: ALL_KEYS,
            start_revision,
            fragment,
            ..Default::default()
        };
        let request_union = Some(RequestUnion::CreateRequest(create));
        let requests = stream::iter([pb::WatchRequest { request_union }]).chain(stream::pending());
        let client = WatchClient::new(self.connection.clone());
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        call("watch the source", client.watch(requests)).await
    }

    /// The compacted revision, if it is above `revision`. Only a canceled watch names it cheaply.
    pub async fn compacted_after(&self, revision: i64) -> Result<Option<i64>> {
        let revision = revision.max(1);
        if unless(SOURCE_COMPACTED, self.header(revision).await)?.is_some() {
            return Ok(None);
        }
        let mut responses = self.watch(revision, false).await?;
        let canceled = async {
            while let Some(response) = responses.message().await? {
                if response.compact_revision > 0 {
                    return Ok(Some(response.compact_revision));
                }
            }
            Ok(None)
        };
        within(
            CALL_TIMEOUT,
            "read the source's compacted revision",
            canceled,
        )
        .await
    }

    /// Hashes the history up to `revision`. Only 0, for the current one, gives a comparable hash
    /// of a source that is fully compacted.
    pub async fn hash(&self, revision: i64) -> Result<Hashed> {
        let request = pb::HashKvRequest { revision };
        let reply = scan("hash the source", self.maintenance().hash_kv(request)).await?;
        let current = reply.header.unwrap_or_default().revision;
        Ok(Hashed {
            revision: if revision == 0 { current } else { revision },
            compacted: reply.compact_revision,
            hash: reply.hash,
        })
    }

    /// Fails unless the copy's hash equals this member's.
    pub fn check_hash(&self, own: Hashed, copy: u32) -> Result<()> {
        if own.hash == copy {
            return Ok(());
        }
        let message = format!(
            "at revision {}, {} has the hash {}, but the copy has {copy}; compare the source's \
             members with `etcdctl endpoint hashkv --cluster`, and copy it again",
            own.revision, self.url, own.hash
        );
        Err(Error::new(HASH_MISMATCH, message))
    }

    /// Every lease, with its granted TTL. That is 0 if the leader does not have the lease.
    pub async fn leases(&self) -> Result<Vec<Lease>> {
        let doing = "read the source's leases";
        let listed = call(doing, self.lease().lease_leases(pb::LeaseLeasesRequest {})).await?;
        let calls = stream::iter(listed.leases).map(|pb::LeaseStatus { id }| async move {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            let reply = call(doing, self.lease().lease_time_to_live(request)).await?;
            Ok(Lease {
                id,
                ttl_s: reply.granted_ttl,
            })
        });
        calls.buffer_unordered(LEASE_CALLS_MAX).try_collect().await
    }

    /// Computes the digest of the users and roles. etcd 3.4 has no `AuthStatus`, and no call that
    /// reveals a changed password.
    pub async fn auth_digest(&self) -> Result<AuthDigest> {
        let mut auth = self.auth();
        let doing = "read the source's users and roles";
        let status = call(doing, auth.auth_status(pb::AuthStatusRequest {})).await;
        if let Some(status) = unless(SOURCE_UNSUPPORTED, status)? {
            return Ok(AuthDigest {
                digest: status.auth_revision << 1 | u64::from(status.enabled),
                covers_passwords: true,
            });
        }
        let mut digest = u64::from(self.connection.token.is_some());
        let mut add = |bytes: &[u8]| digest = xxh3_64_with_seed(bytes, digest);
        let users = call(doing, auth.user_list(pb::AuthUserListRequest {}))
            .await?
            .users;
        let has_no_users = users.is_empty();
        for name in users {
            add(name.as_bytes());
            let mut user = call(doing, auth.user_get(pb::AuthUserGetRequest { name })).await?;
            user.header = None;
            add(&user.encode_to_vec());
        }
        for role in call(doing, auth.role_list(pb::AuthRoleListRequest {}))
            .await?
            .roles
        {
            add(role.as_bytes());
            let mut role = call(doing, auth.role_get(pb::AuthRoleGetRequest { role })).await?;
            role.header = None;
            add(&role.encode_to_vec());
        }
        Ok(AuthDigest {
            digest,
            covers_passwords: has_no_users,
        })
    }

    /// Fails if the users or roles differ from those with the digest `copied`. Returns a warning if
    /// a change could have gone unnoticed.
    pub async fn check_auth(&self, copied: u64) -> Result<Option<&'static str>> {
        let current = self.auth_digest().await?;
        if current.digest != copied {
            let message = format!(
                "the source's users or roles have changed since they were copied; {COPY_AGAIN}"
            );
            return Err(Error::new(SOURCE_AUTH_CHANGED, message));
        }
        let warning = "etcd 3.4 does not show whether a password has changed since the copy";
        Ok((!current.covers_passwords).then_some(warning))
    }

    /// Whether a freeze removes the member's permission checks until it restarts.
    pub async fn loses_access_control(&self) -> Result<bool> {
        if !skips_auth_when_frozen(&self.version) {
            return Ok(false);
        }
        if self.connection.token.is_some() {
            return Ok(true);
        }
        // Auth can be enabled although the mirror has no token, because a certificate can identify
        // it. With etcd 3.4, only an attempt to log in shows that.
        let nameless = pb::AuthenticateRequest::default();
        let mut auth = self.auth();
        match call("check the source's auth", auth.authenticate(nameless)).await {
            Err(error) if error.reason == SOURCE_ACCESS_DENIED => Ok(true),
            reply => Ok(unless(SOURCE_UNSUPPORTED, reply)?.is_some()),
        }
    }

    /// Whether the endpoint is a gRPC proxy. Unlike etcd, it returns errors without their code.
    pub async fn is_proxy(&self) -> Result<bool> {
        let request = pb::RangeRequest {
            key: "health".into(),
            revision: i64::MAX,
            ..Default::default()
        };
        let probe = async {
            match self.kv().range(request).await {
                Err(status) if status.message().contains(FUTURE_REVISION) => {
                    Ok(status.code() == Code::Unknown)
                }
                reply => reply.map(|_| false),
            }
        };
        within(CALL_TIMEOUT, "read from the source", probe).await
    }

    /// Fails if the endpoint is a gRPC proxy, which merges watches and hides a freeze's error.
    pub async fn check_not_proxy(&self) -> Result<()> {
        if !self.is_proxy().await? {
            return Ok(());
        }
        let message = format!(
            "{} is a gRPC proxy, which cannot be followed; the endpoints must be etcd's members",
            self.url
        );
        Err(Error::new(SOURCE_UNSUPPORTED, message))
    }

    /// Fails unless the proxy lists the keys that `copy` has. A proxy's `--namespace` does not
    /// apply to snapshots, so the copy would contain the keys of all namespaces, with their
    /// prefixes.
    pub async fn check_no_namespace(&self, copy: &ReadView) -> Result<()> {
        let request = pb::RangeRequest {
            key: ALL_KEYS,
            range_end: ALL_KEYS,
            revision: copy.current_revision(),
            limit: 1,
            keys_only: true,
            ..Default::default()
        };
        let summary = |response: pb::RangeResponse| {
            (
                response.count,
                response.kvs.first().map(|kv| kv.key.clone()),
            )
        };
        let copied = copy.range(&request).map(summary).ok();
        let listed = scan("count the source's keys", self.kv().range(request)).await?;
        if copied == Some(summary(listed)) {
            return Ok(());
        }
        let message = format!(
            "{} is a gRPC proxy with a --namespace, but its snapshot has the keys of all \
             namespaces, with their prefixes; copy them from etcd's members instead",
            self.url
        );
        Err(Error::new(SOURCE_UNSUPPORTED, message))
    }

    /// The member IDs of the `CORRUPT` alarms.
    pub async fn alarms(&self) -> Result<Vec<u64>> {
        let request = pb::AlarmRequest::default();
        let reply = call(
            "list the source's alarms",
            self.maintenance().alarm(request),
        )
        .await?;
        let corrupt = reply
            .alarms
            .iter()
            .filter(|alarm| alarm.alarm() == AlarmType::Corrupt);
        Ok(corrupt.map(|alarm| alarm.member_id).collect())
    }

    /// Fails if a `CORRUPT` alarm other than `own` is active.
    pub async fn check_alarms(&self, own: Option<u64>) -> Result<()> {
        let Some(id) = self.alarms().await?.into_iter().find(|id| Some(*id) != own) else {
            return Ok(());
        };
        let message = format!(
            "the source has a CORRUPT alarm for the member ID {id}: its members differ, or a \
             cutover to another cluster has frozen it"
        );
        Err(Error::new(SOURCE_ALARM, message))
    }

    /// Activates or deactivates a `CORRUPT` alarm, under which every member refuses writes.
    pub async fn set_alarm(&self, member_id: u64, action: AlarmAction) -> Result<()> {
        let request = pb::AlarmRequest {
            action: action.into(),
            member_id,
            alarm: AlarmType::Corrupt.into(),
        };
        call(
            "change the source's alarm",
            self.maintenance().alarm(request),
        )
        .await
        .map(drop)
    }

    /// Tries to revoke a lease that cannot exist. The list of alarms proves nothing: etcd 3.4 takes
    /// writes under `CORRUPT` once a `NOSPACE` alarm has changed.
    pub async fn refuses_writes(&self) -> Result<bool> {
        let probe = async {
            match self
                .lease()
                .lease_revoke(pb::LeaseRevokeRequest { id: 0 })
                .await
            {
                Err(status) if status.code() == Code::DataLoss => Ok(true),
                Err(status) if status.code() != Code::NotFound => Err(status),
                _ => Ok(false),
            }
        };
        within(CALL_TIMEOUT, "check the source's freeze", probe).await
    }
}
