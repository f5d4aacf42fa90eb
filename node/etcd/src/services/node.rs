//! The context that the services share, and its checks of the node's role.

mod admission;
mod clock;
mod identity;
mod proposals;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use standby_core::Micros;
use standby_interface::{Replication, Role, RoleInfo};
use tokio::sync::watch;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::forwarding::Forwarding;
use super::guard::Guard;
use super::space_probe::SpaceProbe;
use super::write_queue::WriteQueue;
use crate::auth::AuthOptions;
use crate::error::EtcdError;
use crate::lessor::Lessor;
use crate::limits::{DEFAULT_QUOTA_BYTES, MAX_REQUEST_BYTES, MAX_TXN_OPS};
use crate::state::{Outcome, ReadView};

pub use clock::{Clock, MonotonicClock};
pub use identity::{cluster_id, member_id};

/// The dependencies of a [`Node`].
pub struct NodeParts {
    /// The handle to the replicated log.
    pub replication: Arc<dyn Replication<Outcome>>,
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
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    /// Set for the services of the HA port. The node's own commands, such as expiries, never use it.
    forwarding: Option<Arc<Forwarding>>,
    /// Set for the services of the client port. The node's own commands never use it.
    switchover: Option<SwitchoverCheck>,
}

/// Returns whether a switchover is holding or forwarding new requests.
pub(crate) type SwitchoverCheck = Arc<dyn Fn() -> bool + Send + Sync>;

struct Shared {
    replication: Arc<dyn Replication<Outcome>>,
    role: watch::Receiver<RoleInfo>,
    view: ReadView,
    lessor: Lessor,
    guard: Arc<Guard>,
    clock: Arc<dyn Clock>,
    limits: RequestLimits,
    /// `u64::MAX` means no quota.
    quota_bytes: AtomicU64,
    /// The disk space that the deletions in flight will take.
    tombstones_bytes: AtomicU64,
    space_probe: SpaceProbe,
    write_queue: WriteQueue,
    cluster_id: u64,
    member_id: u64,
}

impl Node {
    /// Creates the shared context.
    pub fn new(parts: NodeParts, limits: RequestLimits, auth: &AuthOptions) -> Self {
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
            tombstones_bytes: AtomicU64::new(0),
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

    pub(super) fn forwarding(&self) -> Option<&Forwarding> {
        self.forwarding.as_deref()
    }

    /// Whether the node serves every call in any role.
    pub fn forwards(&self) -> bool {
        self.forwarding.is_some()
    }

    /// The handle to the replicated log.
    pub fn replication(&self) -> &dyn Replication<Outcome> {
        &*self.shared.replication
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

    pub(super) fn space_probe(&self) -> &SpaceProbe {
        &self.shared.space_probe
    }

    pub(super) fn write_queue(&self) -> &WriteQueue {
        &self.shared.write_queue
    }

    /// The node's current role.
    pub fn role(&self) -> RoleInfo {
        self.shared.role.borrow().clone()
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
