//! What the services share: proposing writes, read barriers, role and quota checks, member IDs and
//! response headers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use standby_core::{ClusterId, Epoch, Micros};
use standby_interface::{Limit, Replication, ReplicationError, Role, RoleInfo};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::forwarding::Forwarding;
use super::guard::Guard;
use super::space_probe::SpaceProbe;
use super::validate;
use super::write_queue::WriteQueue;
use crate::auth::AuthOptions;
use crate::call::Call;
use crate::command::Command::{DeleteRange, RevokeLease, Txn};
use crate::command::{self, Caller, Command};
use crate::error::EtcdError;
use crate::lessor::Lessor;
use crate::limits::{
    DEFAULT_QUOTA_BYTES, DELETION_MIN_FREE_BYTES, MAX_REQUEST_BYTES, MAX_TXN_OPS,
    MEMORY_WRITE_COPIES, QUOTA_KEY_OVERHEAD_BYTES,
};
use crate::memory::{Charge, Purpose};
use crate::pb::etcdserverpb::{PutRequest, ResponseHeader};
use crate::state::{Outcome, ReadView};

/// A monotonic clock, replaceable in tests.
pub trait Clock: Send + Sync + 'static {
    /// The time since an arbitrary starting point.
    fn now(&self) -> Micros;
}

/// The process's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct MonotonicClock {
    start: std::time::Instant,
}

impl MonotonicClock {
    /// A clock that starts now.
    #[must_use]
    pub fn start() -> Self {
        Self {
            start: std::time::Instant::now(),
        }
    }
}

impl Clock for MonotonicClock {
    fn now(&self) -> Micros {
        let micros = self.start.elapsed().as_micros();
        Micros(u64::try_from(micros).expect("uptime in microseconds fits in u64"))
    }
}

/// The dependencies of a [`Node`].
pub struct NodeParts<R> {
    /// The handle to the replicated log.
    pub replication: R,
    /// The read handle to the state.
    pub view: ReadView,
    /// The space quota in bytes; 0 means etcd's default, `None` no quota.
    pub quota_backend_bytes: Option<u64>,
    /// The clock for lease deadlines.
    pub clock: Arc<dyn Clock>,
}

/// The configurable limits of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// The largest request written to the log.
    pub bytes: usize,
    /// The maximum number of operations in a transaction.
    pub txn_ops: usize,
    /// What each user without the root role may store.
    pub tenant_quota_bytes: Option<u64>,
    /// The age at which history is compacted, or zero. It sets the pace of a full tenant's updates.
    pub retention: Duration,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self {
            bytes: MAX_REQUEST_BYTES,
            txn_ops: MAX_TXN_OPS,
            tenant_quota_bytes: None,
            retention: Duration::ZERO,
        }
    }
}

/// The context shared by the services. Cheap to clone.
pub struct Node<R> {
    shared: Arc<Shared<R>>,
    /// Set for the services of the HA port. The node's own commands, such as expiries, never use it.
    forwarding: Option<Arc<Forwarding>>,
    /// Set for the services of the client port. The node's own commands never use it.
    switchover: Option<SwitchoverCheck>,
}

/// Returns whether a switchover is holding or forwarding new requests.
pub(crate) type SwitchoverCheck = Arc<dyn Fn() -> bool + Send + Sync>;

struct Shared<R> {
    replication: R,
    role: watch::Receiver<RoleInfo>,
    view: ReadView,
    lessor: Lessor,
    guard: Arc<Guard>,
    clock: Arc<dyn Clock>,
    limits: RequestLimits,
    /// `u64::MAX` means no quota.
    quota_bytes: AtomicU64,
    space_probe: SpaceProbe,
    write_queue: WriteQueue,
    cluster_id: u64,
    member_id: u64,
}

impl<R> Clone for Node<R> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            forwarding: self.forwarding.clone(),
            switchover: self.switchover.clone(),
        }
    }
}

/// A node's etcd member ID before any data loss. It is stable and never 0. It does not depend on
/// the volume ID, because nodes do not know all of each other's.
#[must_use]
pub fn member_id(name: &str) -> u64 {
    hash(&[name.as_bytes()])
}

/// A cluster's etcd cluster ID before any data loss. It is stable and never 0.
#[must_use]
pub fn cluster_id(cluster: &ClusterId) -> u64 {
    hash(&[cluster.0.as_bytes()])
}

/// Derives an ID for the given history. IDs change after acknowledged writes were discarded, so
/// that clients can detect it.
fn id_in_history(number: u64, history: u64) -> u64 {
    if history == 0 {
        return number;
    }
    hash(&[&number.to_le_bytes(), &history.to_le_bytes()])
}

/// 64-bit FNV-1a: stable across versions, and the inputs are not adversarial.
pub(crate) fn hash(parts: &[&[u8]]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let hash = parts
        .iter()
        .flat_map(|part| part.iter())
        .fold(OFFSET, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(PRIME)
        });
    hash.max(1)
}

impl<R: Replication<Outcome>> Node<R> {
    /// Creates the shared context, with etcd's default limits.
    pub fn new(parts: NodeParts<R>) -> Self {
        Self::with_limits(parts, RequestLimits::default())
    }

    /// Creates the shared context, with etcd's default settings for auth.
    pub fn with_limits(parts: NodeParts<R>, limits: RequestLimits) -> Self {
        Self::with_auth(parts, limits, &AuthOptions::default())
    }

    /// Creates the shared context.
    pub fn with_auth(parts: NodeParts<R>, limits: RequestLimits, auth: &AuthOptions) -> Self {
        let status = parts.replication.status();
        let quota_bytes = match parts.quota_backend_bytes {
            Some(0) => Some(DEFAULT_QUOTA_BYTES),
            quota => quota,
        };
        let quota_bytes = quota_bytes.unwrap_or(u64::MAX);
        parts.view.set_quota(quota_bytes);
        let cluster_id = cluster_id(&status.cluster_id);
        let write_queue = WriteQueue::new(parts.view.memory().limit());
        let shared = Shared {
            cluster_id,
            guard: Arc::new(Guard::new(parts.view.clone(), auth, cluster_id)),
            member_id: member_id(&status.node.name),
            role: parts.replication.role(),
            replication: parts.replication,
            view: parts.view,
            lessor: Lessor::default(),
            clock: parts.clock,
            limits,
            quota_bytes: AtomicU64::new(quota_bytes),
            space_probe: SpaceProbe::default(),
            write_queue,
        };
        Self {
            shared: Arc::new(shared),
            forwarding: None,
            switchover: None,
        }
    }

    /// The same node, as the services of the HA port see it.
    pub(crate) fn with_forwarding(&self, forwarding: Forwarding) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            forwarding: Some(Arc::new(forwarding)),
            switchover: None,
        }
    }

    /// The same node, as the services of the client port see it.
    pub(crate) fn with_switchover(&self, switchover: SwitchoverCheck) -> Self {
        Self {
            switchover: Some(switchover),
            ..self.clone()
        }
    }

    /// Whether a switchover is in progress. A request that sees one was admitted before the proxy
    /// began to hold requests, so it must be forwarded like a request of the HA port.
    fn is_switching_over(&self) -> bool {
        self.switchover.as_ref().is_some_and(|check| check())
    }

    pub(super) fn forwarding(&self) -> Option<&Forwarding> {
        self.forwarding.as_deref()
    }

    /// Whether the node serves every call in any role.
    pub fn forwards(&self) -> bool {
        self.forwarding.is_some()
    }

    /// The handle to the replicated log.
    pub fn replication(&self) -> &R {
        &self.shared.replication
    }

    /// The read handle to the state.
    pub fn view(&self) -> &ReadView {
        &self.shared.view
    }

    /// The limits of a request.
    pub fn limits(&self) -> RequestLimits {
        self.shared.limits
    }

    /// The tracker of lease deadlines.
    pub fn lessor(&self) -> &Lessor {
        &self.shared.lessor
    }

    /// Identifies users and checks their permissions.
    pub fn guard(&self) -> &Arc<Guard> {
        &self.shared.guard
    }

    /// The current time on the lease clock.
    pub fn now(&self) -> Micros {
        self.shared.clock.now()
    }

    /// This node's etcd member ID.
    pub fn member_id(&self) -> u64 {
        id_in_history(self.shared.member_id, self.shared.view.history())
    }

    /// The etcd member ID of the node `name`.
    pub fn member_id_of(&self, name: &str) -> u64 {
        id_in_history(member_id(name), self.shared.view.history())
    }

    /// The space quota in bytes, if there is one.
    pub fn quota_bytes(&self) -> Option<u64> {
        let quota = self.shared.quota_bytes.load(Ordering::Relaxed);
        (quota != u64::MAX).then_some(quota)
    }

    pub(super) fn space_probe(&self) -> &SpaceProbe {
        &self.shared.space_probe
    }

    pub(super) fn write_queue(&self) -> &WriteQueue {
        &self.shared.write_queue
    }

    /// Changes the quota, after the disk was resized.
    pub fn set_quota(&self, quota_bytes: u64) {
        let before = self.shared.quota_bytes.swap(quota_bytes, Ordering::Relaxed);
        if before != quota_bytes {
            self.view().set_quota(quota_bytes);
        }
    }

    /// The node's current role.
    pub fn role(&self) -> RoleInfo {
        self.shared.role.borrow().clone()
    }

    fn epoch(&self) -> Epoch {
        self.shared.role.borrow().epoch
    }

    /// Builds a response header for `revision`.
    pub fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: id_in_history(self.shared.cluster_id, self.shared.view.history()),
            member_id: self.member_id(),
            revision,
            raft_term: self.epoch().0,
        }
    }

    /// Builds a response header for the current revision.
    pub fn current_header(&self) -> ResponseHeader {
        self.header(self.shared.view.current_revision())
    }

    /// Fills in a header's IDs and term, and its revision if that is unset.
    pub fn complete(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        let revision = if revision == 0 {
            self.shared.view.current_revision()
        } else {
            revision
        };
        *header = Some(self.header(revision));
    }

    /// Rejects a request with `hasleader` metadata while no primary is known.
    pub fn check_leader(&self, metadata: &MetadataMap) -> Result<(), EtcdError> {
        let has_leader = |role: &watch::Receiver<RoleInfo>| {
            let role = role.borrow();
            // A new primary is about to serve.
            role.primary_alive || role.role == Role::PrimaryWaiting
        };
        let steady_role = self.forwarding().map(Forwarding::steady_role);
        if wants_leader(metadata)
            && !has_leader(&self.shared.role)
            && !steady_role.is_some_and(has_leader)
        {
            return Err(EtcdError::NoLeader);
        }
        Ok(())
    }

    /// Rejects a primary-only request on other nodes, unless they forward it.
    pub fn check_primary(&self) -> Result<(), EtcdError> {
        if self.forwards() {
            return Ok(());
        }
        match self.shared.role.borrow().role {
            Role::Primary | Role::PrimaryWaiting | Role::SteppedDown => Ok(()),
            Role::Follower => Err(EtcdError::NotSupportedForLearner),
            Role::Unassigned => Err(EtcdError::NoLeader),
        }
    }

    /// Rejects a write if `cost_bytes` more would exceed the quota, or the state fills its memory.
    pub fn check_quota(&self, cost_bytes: u64) -> Result<(), EtcdError> {
        if cost_bytes > 0 && (self.exceeds_quota(cost_bytes) || self.view().memory().is_full()) {
            return Err(EtcdError::NoSpace);
        }
        Ok(())
    }

    /// Whether `cost_bytes` more would exceed the quota on disk.
    pub fn exceeds_quota(&self, cost_bytes: u64) -> bool {
        let quota = self.quota_bytes();
        quota.is_some_and(|quota| self.view().counted_bytes() + cost_bytes >= quota)
    }

    /// Reserves memory for a write, waits for its tenant's earlier writes, and checks the quotas. Hold the
    /// result until the write is applied.
    pub(super) async fn admit(
        &self,
        extensions: &http::Extensions,
        caller: Option<&Caller>,
        cost_bytes: u64,
        puts: impl Fn() -> Vec<PutRequest>,
    ) -> Result<(Option<Charge>, Option<OwnedSemaphorePermit>), EtcdError> {
        let account = Call::account_of(extensions, self.view().memory());
        let mut memory = account.charge_if_limited(Purpose::Write);
        if memory
            .as_mut()
            .is_some_and(|memory| !memory.grow(MEMORY_WRITE_COPIES * cost_bytes))
        {
            return Err(EtcdError::TooManyRequests(Limit::RequestMemory));
        }
        let mut permit = None;
        // This comes first, because a tenant's refusal must not raise the store's alarm.
        if let Some(Caller { user, .. }) = caller
            && cost_bytes > 0
            && (account.has_tenant() || self.may_be_full(user))
        {
            let connection = Arc::as_ptr(account).addr();
            // Boxed, so that the futures of other writes stay small.
            let turn = Box::pin(self.restrain_tenant(user, connection, cost_bytes, puts));
            permit = Some(turn.await?);
        }
        let checked = self.check_quota(cost_bytes);
        self.space_probe().record(cost_bytes, checked.is_err());
        checked.map(|()| (memory, permit))
    }

    /// Whether a request of the maximum size would exceed the quota. Smaller ones may still fit.
    pub fn is_near_quota(&self) -> bool {
        self.check_quota(QUOTA_KEY_OVERHEAD_BYTES + self.limits().bytes as u64)
            .is_err()
    }

    /// Proposes a command without a caller and waits for its outcome.
    pub async fn write(&self, command: Command) -> Result<Outcome, EtcdError> {
        self.write_as(command, None).await
    }

    /// Proposes a command on behalf of `caller` and waits for its outcome.
    pub async fn write_as(
        &self,
        command: Command,
        caller: Option<Caller>,
    ) -> Result<Outcome, EtcdError> {
        let frees_space = command::frees_space(&command);
        // Each deleted key takes a record. If the disk cannot hold those, all later reads wait for space.
        let may_delete = matches!(command, DeleteRange(_) | RevokeLease(_) | Txn(_)) && frees_space;
        if may_delete && self.view().free_disk_bytes() < DELETION_MIN_FREE_BYTES {
            return Err(EtcdError::NoSpace);
        }
        let nests = matches!(&command, Txn(txn) if validate::nests(txn));
        let payload = command::encode_as(command, caller);
        if payload.len() > self.limits().bytes {
            return Err(EtcdError::RequestTooLarge);
        }
        // An undecodable entry would crash every node that applies it, on every start.
        if nests && command::decode(payload.clone()).is_err() {
            return Err(EtcdError::TxnTooDeep);
        }
        let log = self.replication();
        let proposed = if self.forwards() {
            log.propose_anywhere(payload, frees_space).await
        } else {
            match log.propose(payload.clone(), frees_space).await {
                // Nothing was written, so the command still takes effect at most once.
                Err(ReplicationError::NotPrimary) if self.is_switching_over() => {
                    log.propose_anywhere(payload, frees_space).await
                }
                proposed => proposed,
            }
        };
        match proposed {
            Ok((_, Outcome::Refused(refusal))) => Err(refusal),
            Ok((_, outcome)) => Ok(outcome),
            // The entry may still commit, so the error must not imply that nothing happened.
            Err(ReplicationError::Timeout { .. }) => Err(EtcdError::Timeout),
            Err(error) => Err(self.client_error(error)),
        }
    }

    /// Compacts the history before `revision`. Old versions are deleted incrementally.
    pub async fn compact(&self, revision: i64) -> Result<(), Status> {
        self.compact_as(revision, None).await
    }

    pub(super) async fn compact_as(
        &self,
        revision: i64,
        caller: Option<Caller>,
    ) -> Result<(), Status> {
        match self.write_as(command::compact(revision), caller).await? {
            Outcome::Compact(response) => Ok(response.map(drop)?),
            outcome => Err(outcome_mismatch(&outcome)),
        }
    }

    /// Waits until reads are linearizable (V5).
    pub async fn barrier(&self) -> Result<(), EtcdError> {
        let log = self.replication();
        let passed = if self.forwards() {
            log.read_barrier_anywhere().await
        } else {
            match log.read_barrier().await {
                Err(ReplicationError::NotPrimary | ReplicationError::RoleLost)
                    if self.is_switching_over() =>
                {
                    log.read_barrier_anywhere().await
                }
                passed => passed,
            }
        };
        passed.map_err(|error| self.client_error(error))
    }

    /// Waits for proof that this node is the primary, which no other node can give.
    pub(super) async fn primacy_barrier(&self) -> Result<(), EtcdError> {
        let passed = self.replication().read_barrier().await;
        passed.map_err(|error| self.client_error(error))
    }

    fn client_error(&self, error: ReplicationError) -> EtcdError {
        match (&error, self.role().role) {
            // The request timed out waiting for a view that can acknowledge or for proof of
            // primacy, or arrived between two primaries. To a client, the cluster has no leader.
            (ReplicationError::Timeout { .. }, Role::PrimaryWaiting | Role::SteppedDown)
            | (ReplicationError::NotPrimary, Role::SteppedDown | Role::Unassigned) => {
                EtcdError::NoLeader
            }
            _ => error.into(),
        }
    }
}

/// Whether the client asks for an error instead of waiting while there is no primary.
pub(super) fn wants_leader(metadata: &MetadataMap) -> bool {
    let wanted = metadata.get("hasleader");
    wanted.is_some_and(|value| value == "true")
}

/// The error for an outcome that does not match the proposed command.
pub(super) fn outcome_mismatch(outcome: &Outcome) -> Status {
    Status::internal(format!(
        "standby: the outcome does not match the command: {outcome:?}"
    ))
}

/// The error for an unsupported call, with a hint at the alternative.
pub(super) fn unsupported(call: &str, instead: &str) -> Status {
    Status::unimplemented(format!("standby: {call} is not supported: {instead}"))
}
